// @ts-check
/** Records in a table, each of which opens. */

import { mayWrite } from '../api.js';
import { time } from '../format.js';
import { html, useState } from '../html.js';
import { href } from '../route.js';
import { Preview, Value } from '../value.js';
import { Produce } from './produce.js';

/** @typedef {{ name: string, value: string | null, encoding?: string }} Header
 * @typedef {{ partition: number, offset: number, timestamp: number, key: string | null, key_encoding?: string,
 *     value: string | null, value_encoding?: string, headers?: Header[] }} Record */

/** @param {Record} record */
export const keyOf = (record) => `${record.partition}:${record.offset}`;

function Detail({ topic, record, produce }) {
    const headers = (record.headers ?? []).map(
        (
            /** @type {Header} */ header,
        ) => html`<dt><bdi class="mono">${header.name === '' ? html`<span class="none">empty</span>` : header.name}</bdi></dt>
            <dd><${Preview} text=${header.value} encoding=${header.encoding} /></dd>`,
    );
    const link = href(['topics', topic, 'records'], { from: record.offset, partition: record.partition, limit: 1 });
    return html`<tr class="detail"><td colspan="5"><div class="fields">
        <dl class="pairs">
            <dt>Time</dt><dd>${new Date(record.timestamp).toISOString()} <span class="faint">(${record.timestamp})</span></dd>
            <dt>Key</dt><dd><${Value} text=${record.key} encoding=${record.key_encoding} /></dd>
            ${headers.length > 0 ? headers : html`<dt>Headers</dt><dd class="none">none</dd>`}
        </dl>
        <${Value} text=${record.value} encoding=${record.value_encoding} />
        <div class="bar"><a href=${link}>Link to this record</a>
            ${mayWrite && html`<button class="plain" onClick=${() => produce(record)}>Produce it again …</button>`}</div>
    </div></td></tr>`;
}

/** @param {{ topic: string, records: Record[] }} props */
export function RecordList({ topic, records }) {
    const [open, setOpen] = useState('');
    const [copied, setCopied] = useState(/** @type {Record | null} */ (null));
    const rows = records.flatMap((record) => {
        const key = keyOf(record);
        const isOpen = key === open;
        const turn = () => setOpen(isOpen ? '' : key);
        const row = html`<tr key=${key} onClick=${(/** @type {any} */ event) => event.target.closest('button') ?? turn()}>
            <td class="number">${record.partition}</td>
            <td class="number"><button class="plain" aria-expanded=${isOpen} aria-label=${`Record ${record.offset} of partition ${record.partition}`} onClick=${turn}>${record.offset}</button></td>
            <td>${time(record.timestamp)}</td>
            <td><${Preview} text=${record.key === null ? null : record.key.slice(0, 60)} encoding=${record.key_encoding} /></td>
            <td class="value"><${Preview} text=${record.value} encoding=${record.value_encoding} /></td></tr>`;
        return isOpen
            ? [row, html`<${Detail} key=${`${key} open`} topic=${topic} record=${record} produce=${setCopied} />`]
            : [row];
    });
    return html`<div class="table" tabindex="0" role="region" aria-label="Records"><table>
        <thead><tr><th scope="col" class="number">Partition</th><th scope="col" class="number">Offset</th><th scope="col">Time</th>
            <th scope="col">Key</th><th scope="col">Value</th></tr></thead>
        <tbody>${rows}</tbody></table></div>
        ${copied && html`<${Produce} topic=${topic} record=${copied} close=${() => setCopied(null)} />`}`;
}
