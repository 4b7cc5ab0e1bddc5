// @ts-check
/** The dead records of a queue, a page at a time, each of which can be opened or redriven. */

import { call, mayWrite, path } from '../api.js';
import { ago, count } from '../format.js';
import { html, useState } from '../html.js';
import { useLive } from '../live.js';
import { Action, Empty, Failure } from '../parts.js';
import { position, RecordLink } from '../queues.js';
import { change } from '../route.js';
import { Table } from '../table.js';

/** The last three fields are null for a record that died long ago.
 * @typedef {{ topic: string, partition: number, offset: number, reason: string | null, delivery_count: number | null,
 *     died_at: number | null }} DeadRecord */

const PAGE_RECORDS = 50;
const REFRESH_MS = 5000;

/** @type {import('../table.js').Column<DeadRecord>[]} */
const COLUMNS = [
    { name: 'Record', of: (it) => html`<${RecordLink} of=${it} />` },
    { name: 'Reason', of: (it) => (it.reason === null ? html`<span class="none">not kept</span>` : html`<bdi>${it.reason}</bdi>`) },
    { name: 'Deliveries', number: true, kind: 'optional', of: (it) => count(it.delivery_count) },
    { name: 'Died', kind: 'optional', of: (it) => (it.died_at === null ? '–' : ago(it.died_at)) },
];

/** @param {{ queue: string, record: DeadRecord, close: () => void, changed: () => void }} props */
function Redrive({ queue, record, close, changed }) {
    const run = async () => {
        const { topic, partition, offset } = record;
        const { redriven } = await call('POST', `v1/queues/${path(queue)}/redrive`, { body: { topic, partition, offset } });
        changed();
        if (redriven === 0) throw new Error('The record is no longer dead: it was redriven or removed in the meantime.');
    };
    return html`<${Action} title="Redrive this record?" action="Redrive" once run=${run} close=${close}>
        <p>Workers will receive the record of ${position(record)} again, with a new delivery count.</p></${Action}>`;
}

/** @param {{ queue: string, total: number, from: string, changed: () => void }} props
 *     `total` is the number of dead records, and `from` the start of the page, which is empty for the first. */
export function DeadRecords({ queue, total, from, changed }) {
    const query = new URLSearchParams({ max: String(PAGE_RECORDS), ...(from === '' ? {} : { from }) });
    const live = useLive(total > 0 ? `v1/queues/${path(queue)}/dead?${query}` : null, REFRESH_MS);
    const [chosen, choose] = useState(/** @type {DeadRecord | null} */ (null));
    /** @type {DeadRecord[]} */
    const records = live.data?.records ?? [];
    const next = live.data?.next ?? null;
    const redrive = (/** @type {DeadRecord} */ it) =>
        html`<button class="plain" aria-label=${`Redrive ${position(it)}`} onClick=${() => choose(it)}>Redrive</button>`;
    const columns = mayWrite ? [...COLUMNS, { name: 'Actions', of: redrive }] : COLUMNS;
    const redriven = () => {
        live.reload();
        changed();
    };
    const list =
        records.length === 0
            ? html`<${Empty} live=${live}>There are no more dead records.</${Empty}>`
            : html`<${Failure} error=${live.error} /><${Table} label="Dead records" columns=${columns} rows=${records} keyOf=${position} />`;
    const pager = html`<div class="end">
        <button disabled=${from === ''} onClick=${() => change({ dead: null })}>First page</button>
        <button disabled=${next === null} onClick=${() => change({ dead: next })}>Next page</button></div>`;
    return html`
        ${total > 0 && html`<div class="head"><h2>Dead records</h2>${(from !== '' || next !== null) && pager}</div>${list}`}
        ${chosen && html`<${Redrive} queue=${queue} record=${chosen} close=${() => choose(null)} changed=${redriven} />`}`;
}
