// @ts-check
/** A dialog that appends a record: a new one, or one that is there once more. */

import { call } from '../api.js';
import { DELIVER_AT, deliveryTime, due } from '../delivery-time.js';
import { html, useRef, useState } from '../html.js';
import { readInstant } from '../input.js';
import { Action, Field } from '../parts.js';
import { jsonOf, useRecordField } from './produce-field.js';
import { targetOf } from './produce-target.js';

/** @typedef {import('./record-list.js').Record} Record
 * @typedef {import('./record-list.js').Header} Header */

/** Formats a header as `name: value`, or as JSON in the form of the HTTP API if that line would not read back as the same bytes.
 * @param {Header} header @returns {string} */
function lineOf(header) {
    const { name, value, encoding } = header;
    const isPlain = (/** @type {string} */ text) => text === text.trim() && !/\p{Cc}/u.test(text);
    const fits = value !== null && encoding === undefined && /^[^{:][^:]*$/.test(name) && isPlain(name) && isPlain(value);
    return fits ? `${name}: ${value}` : JSON.stringify(header);
}

/** @param {string} line @returns {Header} */
function headerOf(line) {
    if (line.startsWith('{')) return /** @type {Header} */ (jsonOf(`header ${line}`, line));
    const at = line.indexOf(':');
    if (at < 0) throw new Error(`A header must have the form "name: value", but found: ${line}`);
    return { name: line.slice(0, at).trim(), value: line.slice(at + 1).trim() };
}

/** Says that a copy does not inherit the delivery time of its original.
 * @param {{ at: number, keep: () => void }} props */
const OriginalTime = ({ at, keep }) =>
    html`<p class="notice">The original’s delivery time is ${due(at)}. The copy has none, so queues deliver it at once.
        ${at > Date.now() && html` <button type="button" class="plain" onClick=${keep}>Use the original’s time</button>`}</p>`;

/** @param {{ topic: string, record?: Record, partitions?: number, close: () => void, onProduced?: () => void }} props
 *     `onProduced` is called when the dialog closes, if it may have appended a record. Reloading the page earlier could remove the dialog. */
export function Produce({ topic, record, partitions, close, onProduced }) {
    const [typedTopic, setTo] = useState(topic);
    const to = typedTopic.trim();
    const [partition, setPartition] = useState('');
    const key = useRecordField('key', to, record);
    const value = useRecordField('value', to, record);
    const originalTime = deliveryTime(record?.headers?.findLast((header) => header.name === DELIVER_AT));
    const copiedHeaders = (record?.headers ?? []).filter((header) => header.name !== DELIVER_AT);
    const [headers, setHeaders] = useState(copiedHeaders.map(lineOf).join('\n'));
    const [deliverAt, setDeliverAt] = useState('');
    // After a lost response, the browser or the user sends the request again, perhaps after an edit that was taken back.
    const unconfirmed = useRef(/** @type {Map<string, import('./produce-target.js').Target & { body: unknown }>} */ (new Map())).current;
    const hasSent = useRef(false);
    const leave = () => {
        close();
        if (hasSent.current) onProduced?.();
    };
    const run = async () => {
        /** @type {{ [name: string]: unknown }} */
        const made = {
            ...key.members(),
            ...value.members(),
            headers: headers.split('\n').map((line) => line.trim()).filter(Boolean).map(headerOf),
        };
        if (partition !== '') made.partition = Number(partition);
        const content = JSON.stringify([to, made, deliverAt]);
        // A time such as `in 2 h` is read once, because a retry must have the same body.
        if (deliverAt.trim() !== '') made.deliver_at = readInstant(deliverAt);
        const { url, ...request } = unconfirmed.get(content) ?? { ...(await targetOf(to, made)), body: { records: [made] } };
        unconfirmed.set(content, { url, ...request });
        hasSent.current = true;
        const answer = await call('POST', url, request);
        const [written] = answer.offsets;
        if (written.message) throw new Error(written.message);
        unconfirmed.delete(content);
        return `Appended to partition ${written.partition} at offset ${written.offset}.`;
    };
    const input = JSON.stringify([to, partition, key.text, key.format, value.text, value.format, headers, deliverAt]);
    return html`<${Action} title=${record ? 'Produce this record again' : 'Produce a record'} action="Produce" run=${run} close=${leave}
        input=${input} again="Send another copy …" disabled=${key.isLoading || value.isLoading}>
        <div class="row">
            <${Field} label="Topic" value=${typedTopic} set=${setTo} autocomplete="off" />
            <${Field} label="Partition" type="number" min="0" max=${partitions && partitions - 1} placeholder="by key" value=${partition} set=${setPartition} />
        </div>
        <div class="row">
            <${Field} label="Key" value=${key.text} set=${key.setText} disabled=${key.format === 'none'} autocomplete="off" />
            <${Field} label="Key format" value=${key.format} set=${key.setFormat} options=${key.formats} />
        </div>
        <${Field} label="Value" rows="8" value=${value.text} set=${value.setText} disabled=${value.format === 'none'} autofocus />
        <${Field} label="Value format (null deletes the key from a compacted topic)" value=${value.format} set=${value.setFormat} options=${value.formats} />
        <${Field} label="Headers (one per line, as name: value or as JSON)" rows="2" value=${headers} set=${setHeaders} />
        <${Field} label="Delivery time for queues (local time; empty for at once)" placeholder="2027-01-31 08:00, or in 2 h" autocomplete="off"
            value=${deliverAt} set=${setDeliverAt} />
        ${originalTime !== null && deliverAt === '' && html`<${OriginalTime} at=${originalTime} keep=${() => setDeliverAt(new Date(originalTime).toISOString())} />`}
    </${Action}>`;
}
