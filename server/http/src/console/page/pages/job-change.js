// @ts-check
/** A dialog that cancels scheduled jobs or runs them now, and reports the status of each. */

import { call, path } from '../api.js';
import { plural } from '../format.js';
import { html, useState } from '../html.js';
import { Action } from '../parts.js';
import { position } from '../queues.js';
import { visible } from '../value.js';

/** @typedef {import('../queues.js').Place} Place
 * @typedef {Place & { status: string }} Result
 * @typedef {{ verb: 'cancel' | 'run', job?: Place, topicId?: string, key?: string }} Wish It names one job, or all jobs with a key. */

const VERBS = {
    cancel: { success: 'cancelled', effect: 'No worker of this queue will receive', note: 'This cannot be undone. Records stay in their topic.' },
    run: { success: 'ready', effect: 'Without waiting for the delivery time, workers will receive', note: 'Other queues keep their schedule.' },
};

/** What each status means. */
const STATUSES = {
    cancelled: 'cancelled, and will never be delivered',
    ready: 'ready for delivery',
    too_late: 'not changed, because the queue has already taken it for delivery',
    not_scheduled: 'not changed, because its record has no delivery time',
    not_found: 'not changed, because the queue has no such record',
    over_limit: 'not changed, because the queue cannot remember any more changed jobs in its partition',
    unknown: 'in an unknown state: the change may or may not have happened, so repeat it',
};

/** @param {Result} result */
const isUnknown = (result) => result.status === 'unknown';

/** @param {Result[]} results @returns {string} */
function report(results) {
    if (results.length === 0) return 'No job with this key is waiting any more.';
    const sentences = [...new Set(results.map((it) => it.status))].map((status) => {
        const meaning = STATUSES[status] ?? `in the state ${status}`;
        if (results.length === 1) return `The job is ${meaning}.`;
        const amount = results.filter((it) => it.status === status).length;
        return `${plural(amount, 'job')}${amount === 1 ? ' is' : ': each is'} ${meaning}.`;
    });
    return sentences.join(' ');
}

/** @param {{ queue: string, wish: Wish, close: () => void, changed: () => void }} props */
export function JobChange({ queue, wish: { verb, job, topicId, key }, close, changed }) {
    const [known, setKnown] = useState(/** @type {Result[] | null} */ (null));
    const { success, effect, note } = VERBS[verb];
    const isSettled = known !== null && !known.some(isUnknown);
    const run = async () => {
        // A repetition names the jobs by their offsets, because a key no longer finds those that the first attempt has changed.
        const places = known?.filter(isUnknown) ?? (job && [job]);
        const body = places ? { jobs: places.map(({ topic, partition, offset }) => ({ topic, topic_id: topicId, partition, offset })) } : { key };
        const answer = await call('POST', `v1/queues/${path(queue)}/scheduled/${verb}`, { body }).finally(changed);
        /** @type {Result[]} */
        const results = [...(known ?? []).filter((it) => !isUnknown(it)), ...answer.results];
        setKnown(results);
        if (results.length === 0 || results.some((it) => it.status !== success)) throw new Error(report(results));
        return report(results);
    };
    const what = job ? 'this job' : 'these jobs';
    const action = verb === 'cancel' ? `Cancel ${what}` : `Run ${what} now`;
    const jobs = job ? `the job of ${position(job)}` : html`the scheduled jobs with the key <bdi class="mono">${visible(key ?? '')}</bdi>`;
    return html`<${Action} title=${`${action}?`} action=${action} dismiss="Close" danger=${verb === 'cancel'} run=${run} close=${close} disabled=${isSettled}>
        <p>${effect} ${jobs}. ${note}</p></${Action}>`;
}
