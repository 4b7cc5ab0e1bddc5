// @ts-check
/** Records that are looked for. The node reads them; the page shows how far it is and what it found. */

import { path, stream } from '../api.js';
import { count, size } from '../format.js';
import { html, useEffect, useRef, useState } from '../html.js';
import { Empty, Failure, Field, Meter } from '../parts.js';
import { change } from '../route.js';
import { RecordList, keyOf } from './record-list.js';

/** Records that are shown at most; the search ends with them. */
const FOUND_MAX = 500;
/** What can be asked for, as the address and the interface call it. */
const FIELDS = {
    contains: ['Key or value contains', 'text'],
    key: ['Key is', 'text'],
    header: ['Header is', 'name=value, or name'],
    json: ['JSON field is', '/customer/id=17'],
    since: ['From time', '2026-01-31T08:00:00Z'],
    until: ['Before time', '2026-01-31T09:00:00Z'],
};

/** @typedef {{ scanned_records: number, scanned_bytes: number, found: number, left_records: number, offsets: string,
 *     end?: string }} Progress */

const ENDS = {
    all: 'search complete',
    found: `the first ${FOUND_MAX} are shown`,
    shutting_down: 'the node is shutting down',
};

export default function Search({ topic, query }) {
    const [records, setRecords] = useState(/** @type {any[]} */ ([]));
    const [progress, setProgress] = useState(/** @type {Progress | null} */ (null));
    const [state, setState] = useState({ busy: false, error: /** @type {Error | null} */ (null) });
    const running = useRef(new AbortController());
    useEffect(() => () => running.current.abort(), []);

    const begin = async (/** @type {string} */ offsets) => {
        running.current.abort();
        const mine = new AbortController();
        running.current = mine;
        if (offsets === '') {
            setRecords([]);
            setProgress(null);
        }
        setState({ busy: true, error: null });
        const said = Object.keys(FIELDS)
            .map((name) => [name, query.get(name) ?? ''])
            .filter(([, value]) => value !== '');
        const wanted = new URLSearchParams([...said, ['max_found', String(FOUND_MAX)]]);
        const partition = query.get('partition') ?? '';
        if (offsets !== '' || partition !== '') wanted.set('offsets', offsets || `${partition}:earliest`);
        try {
            await stream(`v1/topics/${path(topic.name)}/search?${wanted}`, mine.signal, (lines) => {
                const read = lines
                    .split('\n')
                    .filter((line) => line !== '')
                    .map((line) => JSON.parse(line));
                const failed = read.find((line) => line.error_code);
                if (failed) setState({ busy: true, error: new Error(failed.message) });
                const found = read.filter((line) => line.offset !== undefined);
                // Of a page that was left half-way some are there already.
                const isNew = (/** @type {any[]} */ before) => (/** @type {any} */ record) =>
                    !before.some((each) => keyOf(each) === keyOf(record));
                if (found.length > 0) setRecords((before) => [...before, ...found.filter(isNew(before))]);
                const last = read.findLast((line) => line.scanned_records !== undefined);
                if (last) setProgress(last);
            });
            setState((before) => ({ ...before, busy: false }));
        } catch (error) {
            const isStopped = mine.signal.aborted;
            if (running.current === mine) setState({ busy: false, error: isStopped ? null : /** @type {Error} */ (error) });
        }
    };
    const submit = (/** @type {Event} */ event) => {
        event.preventDefault();
        begin('');
    };
    const set = (/** @type {string} */ name) => (/** @type {string} */ value) => {
        // Another search cannot go on from where this one was.
        running.current.abort();
        setProgress(null);
        change({ [name]: value });
    };
    const fields = Object.entries(FIELDS).map(
        ([name, [label, placeholder]]) =>
            html`<${Field} label=${label} placeholder=${placeholder} value=${query.get(name) ?? ''} set=${set(name)} />`,
    );
    const total = progress ? progress.scanned_records + progress.left_records : 0;
    const end = progress?.end && (ENDS[/** @type {keyof typeof ENDS} */ (progress.end)] ?? progress.end);
    return html`
        <form class="bar" role="search" onSubmit=${submit}>${fields}
            ${state.busy ? html`<button key="stop" type="button" onClick=${() => running.current.abort()}>Stop</button>` : html`<button key="search" class="main">Search</button>`}
        </form>
        <${Failure} error=${state.error} />
        ${
            progress &&
            html`<div class="fields" role="status">
            <${Meter} part=${total === 0 ? 1 : progress.scanned_records / total} label="Records scanned" />
            <div class="bar"><span>${count(progress.found)} found in ${count(progress.scanned_records)} of ${count(total)} records, ${size(progress.scanned_bytes)}${end ? `; ${end}` : ''}</span>
                ${!state.busy && progress.end !== 'all' && html`<button class="plain" onClick=${() => begin(progress.offsets)}>Continue from here</button>`}</div>
        </div>`
        }
        ${records.length > 0 && html`<${RecordList} topic=${topic.name} records=${records} />`}
        ${records.length === 0 && !state.busy && !progress && html`<${Empty}>The node scans the topic and returns the matching records. Without a time range it scans all records.</${Empty}>`}`;
}
