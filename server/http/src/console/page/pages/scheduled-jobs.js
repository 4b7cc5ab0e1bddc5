// @ts-check
/** The scheduled jobs of a queue, a page at a time, each of which can be opened, cancelled or run now. */

import { mayWrite, path } from '../api.js';
import { due } from '../delivery-time.js';
import { ago } from '../format.js';
import { html, useEffect, useState } from '../html.js';
import { useLive } from '../live.js';
import { Empty, Failure, Filter } from '../parts.js';
import { position, RecordLink } from '../queues.js';
import { change } from '../route.js';
import { Table } from '../table.js';
import { Preview } from '../value.js';
import { JobChange } from './job-change.js';

/** @typedef {import('../queues.js').Place & { due_at: number, timestamp: number, key: string | null }} Job
 * @typedef {import('./job-change.js').Wish} Wish */

const PAGE_JOBS = 50;
const REFRESH_MS = 5000;

/** @type {import('../table.js').Column<Job>[]} */
const COLUMNS = [
    { name: 'Record', of: (it) => html`<${RecordLink} of=${it} />` },
    { name: 'Due', of: (it) => due(it.due_at) },
    { name: 'Key', kind: 'optional', of: (it) => html`<${Preview} text=${it.key} />` },
    { name: 'Written', kind: 'optional', of: (it) => ago(it.timestamp) },
];

/** Searches when the form is submitted, because a part of a key matches nothing.
 * @param {{ applied: string }} props */
function KeyFilter({ applied }) {
    const [typed, setTyped] = useState(applied);
    useEffect(() => setTyped(applied), [applied]);
    const apply = (/** @type {string} */ key) => change({ key, scheduled: null });
    const set = (/** @type {string} */ key) => {
        setTyped(key);
        if (key === '') apply('');
    };
    const submit = (/** @type {Event} */ event) => {
        event.preventDefault();
        apply(typed);
    };
    return html`<form class="tools" onSubmit=${submit}><${Filter} label="Exact key" value=${typed} set=${set} /><button>Find</button></form>`;
}

/** @param {{ queue: string, hasJobs: boolean, query: URLSearchParams, changed: () => void }} props
 *     In `query`, `key` is the filter and `scheduled` the start of the page. */
export function ScheduledJobs({ queue, hasJobs, query, changed }) {
    const [key, from] = [query.get('key') ?? '', query.get('scheduled') ?? ''];
    const isShown = hasJobs || key !== '';
    const request = new URLSearchParams({ max: String(PAGE_JOBS), ...(from && { from }), ...(key && { key }) });
    const live = useLive(isShown ? `v1/queues/${path(queue)}/scheduled?${request}` : null, REFRESH_MS);
    const [wish, setWish] = useState(/** @type {Wish | null} */ (null));
    /** @type {Job[]} */
    const jobs = live.data?.jobs ?? [];
    const next = live.data?.next ?? null;
    const ids = live.data?.topic_ids ?? {};
    const actions = (/** @type {Job} */ job) => html`
        <button class="plain" aria-label=${`Run now: ${position(job)}`} onClick=${() => setWish({ verb: 'run', job, topicId: ids[job.topic] })}>Run now</button>
        <button class="plain" aria-label=${`Cancel ${position(job)}`} onClick=${() => setWish({ verb: 'cancel', job, topicId: ids[job.topic] })}>Cancel</button>`;
    const columns = mayWrite ? [...COLUMNS, { name: 'Actions', of: actions }] : COLUMNS;
    const reload = () => {
        live.reload();
        changed();
    };
    const list = () => {
        if (jobs.length > 0) {
            return html`<${Failure} error=${live.error} /><${Table} label="Scheduled jobs" columns=${columns} rows=${jobs} keyOf=${position} />`;
        }
        // A missing permission is no fault of the queue.
        const isRefused = (/** @type {{ status?: number } | null} */ (live.error)?.status ?? 500) < 500;
        if (isRefused) return html`<p class="faint">The scheduled jobs cannot be listed: ${live.error?.message}</p>`;
        const none = key !== '' && from === '' ? 'No scheduled job has this key.' : 'There are no more scheduled jobs.';
        return html`<${Empty} live=${live}>${next === null ? none : 'This page has no jobs, but the next one may.'}</${Empty}>`;
    };
    const pager = html`
        <button disabled=${from === ''} onClick=${() => change({ scheduled: null })}>First jobs</button>
        <button disabled=${next === null} onClick=${() => change({ scheduled: next })}>Later jobs</button>`;
    const byKey = html`<div class="tools">
        <button onClick=${() => setWish({ verb: 'run', key })}>Run all with this key now …</button>
        <button class="danger" onClick=${() => setWish({ verb: 'cancel', key })}>Cancel all with this key …</button></div>`;
    return html`
        ${
            isShown &&
            html`<div class="head"><h2>Scheduled jobs</h2><div class="end"><${KeyFilter} applied=${key} />${(from !== '' || next !== null) && pager}</div></div>
                ${list()}${mayWrite && key !== '' && jobs.length > 0 && byKey}`
        }
        ${wish && html`<${JobChange} queue=${queue} wish=${wish} close=${() => setWish(null)} changed=${reload} />`}`;
}
