// @ts-check
/** The queues that read a topic, for its Consumers tab. */

import { html } from '../html.js';
import { amount, backlog, oldestReady, QueueLink } from '../queues.js';
import { Table } from '../table.js';

/** @typedef {import('../queues.js').Summary} Summary */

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
