// @ts-check
/** One key of a topic: its latest value, its history or its new records, and conditional changes. */

import { ApiError, call, fromBase64, getRecords, newIdempotencyKey, path, toBase64 } from '../api.js';
import { html, useEffect, useRef, useState } from '../html.js';
import { Action, Empty, Failure, Field } from '../parts.js';
import { change } from '../route.js';
import { toBytes, Value } from '../value.js';
import { useRecordField } from './produce-field.js';
import { ExportButtons, RecordList } from './record-list.js';
import Tail from './tail.js';

/** @typedef {import('./record-list.js').Record} Record
 * @typedef {(suffix: string, query?: { [name: string]: string }) => string} KeyUrl
 * @typedef {{ records: Record[], next: string | null, version: string | null, complete: boolean }} Page */

const FORMATS = { '': 'Text', base64: 'Base64' };
const PAGE_RECORDS = 50;

/** Returns a key as base64url, because browsers and proxies rewrite `.`, `..` and `%2F` in a path. Returns null for invalid Base64.
 * @param {string} text @param {string} format */
function encodeKey(text, format) {
    try {
        const bytes = format === 'base64' ? fromBase64(text.replace(/=+$/, '')) : toBytes(text);
        return toBase64(bytes).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '') || '=';
    } catch {
        return null;
    }
}

/** Returns a function that writes the key only if it still has this version.
 * @param {string | null} version */
function useConditionalWrite(version) {
    const keys = useRef(/** @type {Map<string, string>} */ (new Map())).current;
    return async (/** @type {string} */ method, /** @type {string} */ url, /** @type {unknown} */ body = undefined) => {
        // Without the same idempotency key, a write that is resent after a lost response would conflict with itself.
        const content = JSON.stringify([url, body]);
        const key = keys.get(content) ?? newIdempotencyKey();
        keys.set(content, key);
        const [name, value] = version === null ? ['if-none-match', '*'] : ['if-match', `"${version}"`];
        try {
            await call(method, url, { body, headers: { [name]: value, 'idempotency-key': key } });
        } catch (cause) {
            if (!(cause instanceof ApiError && cause.status === 412)) throw cause;
            throw new Error('The key has changed since it was loaded, so nothing was written. Close this dialog to see its value.', { cause });
        }
    };
}

/** @param {{ topic: string, url: KeyUrl, version: string | null, latest?: Record, close: () => void }} props */
function Put({ topic, url, version, latest, close }) {
    const value = useRecordField('value', topic, latest);
    const write = useConditionalWrite(version);
    const run = () => write('POST', url('/records'), { records: [value.members()] });
    return html`<${Action} title="Set the value of this key" action="Save" run=${run} close=${close} disabled=${value.isLoading}>
        <${Field} label="Value" rows="8" value=${value.text} set=${value.setText} disabled=${value.format === 'none'} autofocus />
        <${Field} label="Value format" value=${value.format} set=${value.setFormat} options=${value.formats} />
    </${Action}>`;
}

/** @param {{ url: KeyUrl, version: string | null, close: () => void }} props */
function Delete({ url, version, close }) {
    const write = useConditionalWrite(version);
    return html`<${Action} title="Delete this key?" action="Delete key" danger run=${() => write('DELETE', url(''))} close=${close}>
        <p>This appends a tombstone. The key’s earlier records stay until retention or compaction removes them.</p></${Action}>`;
}

/** @param {{ topic: any, url: KeyUrl, mayChange: boolean, reload: () => void }} props */
function History({ topic, url, mayChange, reload }) {
    const [pages, setPages] = useState(/** @type {Page[]} */ ([]));
    const [from, setFrom] = useState(/** @type {string | null} */ (null));
    const [error, setError] = useState(/** @type {Error | null} */ (null));
    const [shown, show] = useState(/** @type {'put' | 'delete' | null} */ (null));
    useEffect(() => {
        const ended = new AbortController();
        const query = { order: 'newest', max_records: String(PAGE_RECORDS), decode: 'schema', ...(from !== null && { from }) };
        getRecords(url('/records', query), ended.signal).then(
            (page) => setPages((before) => [...before, page]),
            (failure) => ended.signal.aborted || setError(failure),
        );
        return () => ended.abort();
    }, [from]);

    if (error) return html`<${Failure} error=${error} /><div class="tools"><button onClick=${reload}>Try again</button></div>`;
    if (pages.length === 0) return html`<${Empty}>Loading …</${Empty}>`;
    // Only the version of the first page is known to belong to the value that is shown.
    const { version } = pages[0];
    const { next } = pages[pages.length - 1];
    const records = pages.flatMap((page) => page.records);
    const latest = records[0]?.value === null ? undefined : records[0];
    return html`<section class="card" aria-label="Latest value"><h2>Latest value</h2>
            ${latest ? html`<${Value} name="value" text=${latest.value} encoding=${latest.value_encoding} schema=${latest.value_schema} />` : html`<p class="none">This key has no value.</p>`}
            <div class="tools">
                <button onClick=${reload}>Refresh</button>
                ${mayChange && html`<button onClick=${() => show('put')}>Set value</button>`}
                ${mayChange && latest && html`<button class="danger" onClick=${() => show('delete')}>Delete key</button>`}
                ${version !== null && html`<span class="faint">Version <code>${version}</code></span>`}
            </div></section>
        ${pages.some((page) => !page.complete) && html`<p class="notice">Retention, compaction or a trim may have removed records of this key.</p>`}
        ${
            records.length > 0 &&
            html`<h2>History, newest first</h2>
            <div class="tools">
                <button disabled=${next === null || next === from} onClick=${() => setFrom(next)}>Load earlier records</button>
                <${ExportButtons} topic=${topic.name} records=${records} />
            </div>
            <${RecordList} topic=${topic} records=${records} mayProduce=${false} />`
        }
        ${shown === 'put' && html`<${Put} topic=${topic.name} url=${url} version=${version} latest=${latest} close=${reload} />`}
        ${shown === 'delete' && html`<${Delete} url=${url} version=${version} close=${reload} />`}`;
}

/** @param {{ topic: any, wanted: { key: string, format: string, partition: string }, onSubmit: () => void }} props */
function KeyForm({ topic, wanted, onSubmit }) {
    const [draft, setDraft] = useState(wanted);
    const field = (/** @type {keyof typeof wanted} */ name) => ({ value: draft[name], set: (value) => setDraft({ ...draft, [name]: value }) });
    const partitions = Object.fromEntries(topic.partitions.map((/** @type {any} */ it) => [it.partition, it.partition]));
    const submit = (/** @type {Event} */ event) => {
        event.preventDefault();
        change(draft);
        onSubmit();
    };
    return html`<form class="bar" onSubmit=${submit}>
        <${Field} label="Key" ...${field('key')} required autocomplete="off" data-search />
        <${Field} label="Key format" ...${field('format')} options=${FORMATS} />
        <${Field} label="Partition" ...${field('partition')} options=${{ '': 'All', ...partitions }} />
        <button class="main">Look up</button>
    </form>`;
}

/** @param {{ topic: any, route: import('../route.js').Route, round: number, mayChange: boolean }} props */
export default function Keys({ topic, route, round, mayChange }) {
    const [loads, setLoads] = useState(0);
    const reload = () => setLoads(loads + 1);
    const [text, format, partition] = ['key', 'format', 'partition'].map((name) => route.query.get(name) ?? '');
    const wanted = { key: text, format, partition };
    const form = html`<${KeyForm} key=${JSON.stringify(wanted)} topic=${topic} wanted=${wanted} onSubmit=${reload} />`;
    const key = encodeKey(text, format);
    if (text === '') return html`${form}<${Empty}>Enter a key to see its latest value and its history.</${Empty}>`;
    if (key === null) return html`${form}<p class="notice bad" role="alert">The key is not valid Base64.</p>`;
    /** @type {KeyUrl} */
    const url = (suffix, query) =>
        `v1/topics/${path(topic.name, 'keys', key)}${suffix}?${new URLSearchParams({ key_encoding: 'base64', ...(partition !== '' && { partition }), ...query })}`;
    const isLive = route.query.has('live');
    return html`${form}
        <div class="tools"><button class="live" aria-pressed=${isLive} onClick=${() => change({ live: isLive ? null : 'true' })}>Follow</button></div>
        ${isLive && html`<${Tail} topic=${topic} partition=${partition} onlyKey=${key} mayProduce=${false} />`}
        ${!isLive && html`<${History} key=${JSON.stringify([url(''), loads, round])} topic=${topic} url=${url} mayChange=${mayChange} reload=${reload} />`}`;
}
