// @ts-check
/** The queues that depend on a topic, for its Consumers tab and for the dialogs that affect them. */

import { path } from '../api.js';
import { plural } from '../format.js';
import { html } from '../html.js';
import { useLive } from '../live.js';
import { amount, amountOf, backlog, oldestReady, QueueLink, readersOf } from '../queues.js';
import { Table } from '../table.js';

/** @typedef {import('../queues.js').Summary} Summary
 * @typedef {import('../queues.js').Queues} Queues */

const REFRESH_MS = 5000;

/** @type {import('../table.js').Column<Summary>[]} */
const COLUMNS = [
    { name: 'Queue', of: (it) => html`<${QueueLink} name=${it.name} />`, sort: (it) => it.name },
    { name: 'Backlog', number: true, of: (it) => amount(it, backlog(it)), sort: backlog },
    { name: 'Ready', number: true, kind: 'optional', of: (it) => amount(it, it.counts.ready), sort: (it) => it.counts.ready },
    { name: 'Dead', number: true, kind: 'optional', of: (it) => amount(it, it.counts.dead), sort: (it) => it.counts.dead },
    { name: 'Oldest ready', number: true, of: oldestReady, sort: (it) => it.oldest_ready_age_ms ?? null },
];

/** Says that the list of queues could not be loaded, so that nobody takes it for empty.
 * @param {{ error: Error | null }} props */
export const QueuesUnknown = ({ error }) => error && html`<p class="notice">The queues of this topic are unknown: ${error.message}</p>`;

/** @param {{ readers: Summary[] }} props */
export function QueueTable({ readers }) {
    const shared = readers.filter((it) => it.topics.length > 1);
    return html`<${Table} label="Queues" columns=${COLUMNS} rows=${readers} keyOf=${(/** @type {Summary} */ it) => it.name} first=${[1, true]} />
        ${shared.length > 0 && html`<p class="faint">The counts include the other topics that a queue reads.</p>`}`;
}

/** Names a queue and the records that it would lose with a topic.
 * @param {{ queue: Summary, topic: string }} props */
function Loss({ queue, topic }) {
    // The list has only the totals over all topics of a queue.
    const isShared = queue.topics.length > 1;
    /** @type {import('./queues.js').Queue | null} */
    const detail = useLive(isShared ? `v1/queues/${path(queue.name)}` : null, REFRESH_MS).data;
    const parts = detail?.partitions.filter((it) => it.topic === topic) ?? [queue];
    const unfinished = parts.reduce((sum, it) => sum + backlog(it), 0);
    const dead = parts.reduce((sum, it) => sum + it.counts.dead, 0);
    const place = isShared && detail === null ? `its ${plural(queue.topics.length, 'topic')}` : 'this topic';
    const records = amountOf(detail ?? queue, unfinished, 'unfinished record');
    // The partitions do not count their scheduled jobs separately.
    const jobs = queue.scheduled ? amountOf(queue, queue.scheduled, 'scheduled job') : null;
    const scheduled = isShared ? ` It has ${jobs} in its ${plural(queue.topics.length, 'topic')}.` : ` That includes ${jobs}.`;
    return html`<li>Queue <${QueueLink} name=${queue.name} /> has ${records}${dead > 0 && ` and ${plural(dead, 'dead record')}`} in ${place}.${jobs && scheduled}</li>`;
}

/** Lists what the deletion of a topic does to queues.
 * @param {{ topic: string, live: Queues }} props */
export function DeletionEffects({ topic, live }) {
    if (live.isLoading) return html`<p class="faint">Looking for queues that use this topic …</p>`;
    const losses = readersOf(live.queues, topic).map((it) => html`<${Loss} key=${it.name} queue=${it} topic=${topic} />`);
    const writers = live.queues.filter((it) => it.config.dead_letter_topic === topic).map(
        (it) => html`<li key=${it.name}>Queue <${QueueLink} name=${it.name} /> writes its dead letters to this topic.
            ${' '}Its failed records will stay unfinished until the topic exists again or the queue has another one.</li>`,
    );
    const isUsed = losses.length + writers.length > 0;
    return html`<${QueuesUnknown} error=${live.error} />
        ${isUsed && html`<ul class="notice effects" aria-label="Affected queues">${losses}${writers}</ul>`}`;
}

/** Warns that more partitions break the order of the queues that order by key.
 * @param {{ topic: string, live: Queues }} props */
export function OrderWarning({ topic, live }) {
    const ordered = readersOf(live.queues, topic).filter((it) => it.config.order_by_key).map(
        (it) => html`<li key=${it.name}>Queue <${QueueLink} name=${it.name} /> orders by key, and has ${amountOf(it, backlog(it), 'unfinished record')}.</li>`,
    );
    return html`<${QueuesUnknown} error=${live.error} />
        ${
            ordered.length > 0 &&
            html`<div class="notice effects" role="alert"><ul class="effects">${ordered}</ul>
                <p>After the change, old and new records of a key can be processed at the same time. To keep their order, stop the
                ${' '}producers and let the workers finish first.</p></div>`
        }`;
}
