// @ts-check
/** Records in a table, each of which opens. */

import { deliveryTime, due } from '../delivery-time.js';
import { CopyButton, DownloadButton, toJsonLines } from '../export.js';
import { time } from '../format.js';
import { html, useMemo, useState } from '../html.js';
import { stringify } from '../json.js';
import { Match, matchesOf } from '../match.js';
import { href, useRoute } from '../route.js';
import { Preview, toBytes, Value, visible } from '../value.js';
import { Produce } from './produce.js';
import { ColumnChooser, columnsOf, FieldCell } from './record-columns.js';
import { RecordConsumers } from './record-consumers.js';

/** @typedef {{ name: string, value: string | null, encoding?: string }} Header
 * @typedef {{ partition: number, offset: number, timestamp: number, key: string | null, key_encoding?: string,
 *     value: string | null, value_encoding?: string, headers?: Header[],
 *     key_schema?: import('../value.js').Schema, value_schema?: import('../value.js').Schema }} Record */

/** @param {Record} record */
export const keyOf = (record) => `${record.partition}:${record.offset}`;

/** @param {{ header: Header }} props */
function HeaderValue({ header }) {
    const at = deliveryTime(header);
    return html`${at !== null && html`<div>Local time ${due(at)}</div>`}<${Value} name="header" text=${header.value} encoding=${header.encoding} />`;
}

function Detail({ topic, record, width, produce }) {
    const headers = (record.headers ?? []).map(
        (
            /** @type {Header} */ header,
        ) => html`<dt><bdi class="mono">${header.name === '' ? html`<span class="none">empty</span>` : header.name}</bdi></dt>
            <dd><${HeaderValue} header=${header} /></dd>`,
    );
    const link = href(['topics', topic.name, 'records'], { from: record.offset, partition: record.partition, limit: 1, topic_id: topic.id });
    const date = new Date(Number(record.timestamp));
    const file = `${topic.name}-${record.partition}-${record.offset}`;
    return html`<tr class="detail"><td colspan=${width}><div class="fields">
        <dl class="pairs">
            <dt>Time</dt><dd>${Number.isNaN(date.getTime()) ? 'out of range' : date.toISOString()} <span class="faint">(${String(record.timestamp)})</span></dd>
            <dt>Key</dt><dd><${Value} name="key" text=${record.key} encoding=${record.key_encoding} schema=${record.key_schema} /></dd>
            <dt>Headers</dt>${headers.length > 0 ? html`<dd><dl class="pairs headers">${headers}</dl></dd>` : html`<dd class="none">none</dd>`}
            <dt>Value</dt><dd><${Value} name="value" text=${record.value} encoding=${record.value_encoding} schema=${record.value_schema} /></dd>
            <dt>Consumers</dt><dd><${RecordConsumers} topic=${topic} partition=${record.partition} offset=${record.offset} /></dd>
        </dl>
        <div class="tools">
            <${CopyButton} label="Copy record" text=${() => stringify(record, 2)} />
            <${DownloadButton} label="Download record" name=${`${file}.json`} content=${() => toJsonLines([record])} />
            ${record.value !== null && html`<${DownloadButton} label="Download value" title="The exact bytes of the value" name=${`${file}.bin`} content=${() => toBytes(record.value, record.value_encoding)} />`}
            <a class="plain" href=${link}>Link to this record</a>
            ${produce && html`<button class="plain" onClick=${() => produce(record)}>Produce it again …</button>`}</div>
    </div></td></tr>`;
}

/** Buttons that copy and download all listed records.
 * @param {{ topic: string, records: Record[] }} props */
export const ExportButtons = ({ topic, records }) =>
    records.length > 0 &&
    html`<div class="end">
        <${CopyButton} label="Copy listed records" text=${() => toJsonLines(records)} />
        <${DownloadButton} label="Download listed records" title="One JSON object per line" name=${`${topic}.ndjson`} content=${() => toJsonLines(records)} />
    </div>`;

/** @typedef {import('../match.js').Conditions} Conditions */

/** @param {{ record: Record, columns: string[], conditions?: Conditions, isOpen: boolean, turn: () => void }} props */
function Row({ record, columns, conditions, isOpen, turn }) {
    const matches = useMemo(() => conditions && matchesOf(record, conditions), [record, conditions]);
    const preview = (/** @type {'key' | 'value'} */ part) =>
        matches?.[part]
            ? html`<${Match} ...${matches[part]} />`
            : html`<${Preview} text=${record[part]} encoding=${record[`${part}_encoding`]} schema=${record[`${part}_schema`]} />`;
    return html`<tr onClick=${(/** @type {any} */ event) => event.target.closest('button') ?? turn()}>
        <td class="number">${record.partition}</td>
        <td class="number"><button class="plain" aria-expanded=${isOpen} aria-label=${`Record ${record.offset} of partition ${record.partition}`} onClick=${turn}>${record.offset}</button></td>
        <td>${time(record.timestamp)}</td>
        <td class="key">${preview('key')}</td>
        ${columns.map((path) => html`<${FieldCell} key=${path} record=${record} path=${path} />`)}
        <td class="value">${preview('value')}${matches?.others.map((other) => html`<${Match} ...${other} />`)}</td></tr>`;
}

/** @param {{ topic: { name: string, id: string }, records: Record[], conditions?: Conditions, mayProduce: boolean,
 *     opened?: string, onOpen?: () => void, onProduced?: () => void }} props
 *     `opened` is the record that is open until the user chooses. */
export function RecordList({ topic, records, conditions, mayProduce, opened, onOpen, onProduced }) {
    const columns = columnsOf(useRoute().query);
    const [open, setOpen] = useState(opened ?? '');
    const [copied, setCopied] = useState(/** @type {Record | null} */ (null));
    const rows = records.flatMap((record) => {
        const key = keyOf(record);
        const isOpen = key === open;
        const turn = () => {
            setOpen(isOpen ? '' : key);
            if (!isOpen) onOpen?.();
        };
        const row = html`<${Row} key=${key} record=${record} columns=${columns} conditions=${conditions} isOpen=${isOpen} turn=${turn} />`;
        return isOpen
            ? [row, html`<${Detail} key=${`${key} open`} topic=${topic} record=${record} width=${5 + columns.length} produce=${mayProduce && setCopied} />`]
            : [row];
    });
    return html`<${ColumnChooser} columns=${columns} records=${records} />
        <div class="table records" tabindex="0" role="region" aria-label="Records"><table>
        <thead><tr><th scope="col" class="number">Partition</th><th scope="col" class="number">Offset</th><th scope="col">Time</th>
            <th scope="col">Key</th>${columns.map((path) => html`<th scope="col" class="field" title=${visible(path)}><bdi>${visible(path)}</bdi></th>`)}
            <th scope="col">Value</th></tr></thead>
        <tbody>${rows}</tbody></table></div>
        ${copied && html`<${Produce} topic=${topic.name} record=${copied} close=${() => setCopied(null)} onProduced=${onProduced} />`}`;
}
