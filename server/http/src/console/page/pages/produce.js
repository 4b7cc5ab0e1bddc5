// @ts-check
/** A dialog that appends a record: a new one, or one that is there once more. */

import { call, get, path } from '../api.js';
import { DELIVER_AT, deliveryTime, due } from '../delivery-time.js';
import { html, useRef, useState } from '../html.js';
import { Action, Field } from '../parts.js';
import { useRecordField } from './produce-field.js';

/** @typedef {import('./record-list.js').Record} Record */

/** `name: value`, a line each.
 * @param {Record['headers']} headers */
const lines = (headers) => (headers ?? []).map((header) => `${header.name}: ${header.value ?? ''}`).join('\n');

/** @param {string} text */
function headersOf(text) {
    return text
        .split('\n')
        .filter((line) => line.trim() !== '')
        .map((line) => {
            const at = line.indexOf(':');
            if (at < 0) throw new Error(`A header must have the form "name: value", but found: ${line}`);
            return { name: line.slice(0, at).trim(), value: line.slice(at + 1).trim() };
        });
}

/** Formats a time for a `datetime-local` field. It rounds up to a second, so that a copy is not delivered early.
 * @param {number} ms */
function localInput(ms) {
    const at = Math.ceil(ms / 1000) * 1000;
    return new Date(at - new Date(at).getTimezoneOffset() * 60_000).toISOString().slice(0, 19);
}

/** Returns the headers that make a write safe to repeat. Unless the write names a partition, any
 * partition may have to remember its key, so a topic with an offline partition gets none.
 * @param {string} topic @param {string} partition @returns {Promise<{ [name: string]: string }>} */
async function retryHeaders(topic, partition) {
    const view = partition === '' ? await get(`v1/topics/${path(topic)}`).catch(() => null) : null;
    if (view?.partitions.some((/** @type {{ leader: number | null }} */ it) => it.leader === null)) return {};
    return { 'idempotency-key': crypto.getRandomValues(new Uint32Array(4)).join('-') };
}

/** Says that a copy does not inherit the delivery time of its original.
 * @param {{ at: number, keep: () => void }} props */
const OriginalTime = ({ at, keep }) =>
    html`<p class="notice">The original’s delivery time is ${due(at)}. The copy has none, so queues deliver it at once.
        ${at > Date.now() && html` <button type="button" class="plain" onClick=${keep}>Use the original’s time</button>`}</p>`;

/** @param {{ topic: string, record?: Record, partitions?: number, close: () => void }} props */
export function Produce({ topic, record, partitions, close }) {
    const [to, setTo] = useState(topic);
    const [partition, setPartition] = useState('');
    const key = useRecordField('key', to, record);
    const value = useRecordField('value', to, record);
    const originalTime = deliveryTime(record?.headers?.findLast((header) => header.name === DELIVER_AT));
    const copiedHeaders = (record?.headers ?? []).filter((header) => header.name !== DELIVER_AT);
    const before = lines(copiedHeaders);
    const [headers, setHeaders] = useState(before);
    const [deliverAt, setDeliverAt] = useState('');
    const attempt = useRef(/** @type {{ content: string, headers: { [name: string]: string } } | null} */ (null));
    const run = async () => {
        /** @type {{ [name: string]: unknown }} */
        const made = {
            ...key.members(),
            ...value.members(),
            // Bytes that are no text are kept as long as nobody writes there.
            headers: headers === before ? copiedHeaders : headersOf(headers),
        };
        if (partition !== '') made.partition = Number(partition);
        if (deliverAt !== '') made.deliver_at = new Date(deliverAt).toISOString();
        // After a lost response, the browser or the user sends the request again.
        const content = JSON.stringify([to, made]);
        if (attempt.current?.content !== content) attempt.current = { content, headers: await retryHeaders(to, partition) };
        const target = partition === '' ? path(to) : path(to, 'partitions', partition);
        const answer = await call('POST', `v1/topics/${target}/records`, { body: { records: [made] }, headers: attempt.current.headers });
        const [written] = answer.offsets;
        if (written.message) throw new Error(written.message);
        attempt.current = null;
        return `Appended to partition ${written.partition} at offset ${written.offset}.`;
    };
    return html`<${Action} title=${record ? 'Produce this record again' : 'Produce a record'} action="Produce" run=${run} close=${close}
        disabled=${key.isLoading || value.isLoading}>
        <div class="row">
            <${Field} label="Topic" value=${to} set=${setTo} autocomplete="off" />
            <${Field} label="Partition" type="number" min="0" max=${partitions && partitions - 1} placeholder="by key" value=${partition} set=${setPartition} />
        </div>
        <div class="row">
            <${Field} label="Key" value=${key.text} set=${key.setText} disabled=${key.format === 'none'} autocomplete="off" />
            <${Field} label="Key format" value=${key.format} set=${key.setFormat} options=${key.formats} />
        </div>
        <${Field} label="Value" rows="8" value=${value.text} set=${value.setText} disabled=${value.format === 'none'} autofocus />
        <${Field} label="Value format (null deletes the key from a compacted topic)" value=${value.format} set=${value.setFormat} options=${value.formats} />
        <${Field} label="Headers (one name: value per line)" rows="2" value=${headers} set=${setHeaders} />
        <${Field} label="Delivery time for queues (local time; empty for at once)" type="datetime-local" step="1" max="9999-12-31T23:59:59"
            value=${deliverAt} set=${setDeliverAt} />
        ${originalTime !== null && deliverAt === '' && html`<${OriginalTime} at=${originalTime} keep=${() => setDeliverAt(localInput(originalTime))} />`}
    </${Action}>`;
}
