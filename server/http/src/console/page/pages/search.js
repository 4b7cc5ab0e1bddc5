// @ts-check
/** Records that are looked for. The node reads them; the page shows how far it is and what it found. */

import { NoResponse, path, retrying, stream } from '../api.js';
import { toPointer } from '../fields.js';
import { count, size } from '../format.js';
import { html, useEffect, useMemo, useRef, useState } from '../html.js';
import { readInstant } from '../input.js';
import { parse } from '../json.js';
import { Empty, Failure, Field, Filter, Meter } from '../parts.js';
import { change } from '../route.js';
import { HeldBack } from './held-back.js';
import { ExportButtons, RecordList, keyOf } from './record-list.js';

/** The number of matches after which the search pauses. */
const FOUND_MAX = 500;
/** What can be asked for, as the address and the interface call it. */
const FIELDS = {
    contains: ['Key or value contains', 'text'],
    key: ['Key is', 'text'],
    header: ['Header is', 'name=value, or name'],
    json: ['JSON field is', 'customer.id=17'],
    since: ['From time', '2027-01-31 08:00, or 2 h ago'],
    until: ['Before time', '2027-01-31 09:00'],
};

/** @typedef {{ scanned_records: number, scanned_bytes: number, found: number, left_records: number, offsets: string,
 *     undecoded_records?: number, end?: string, held_back?: import('./held-back.js').HeldPartition[],
 *     missing?: { partition: number, message: string }[] }} Progress */

/** The fields of the progress that add up over the requests of one search. */
const TOTALS = ['scanned_records', 'scanned_bytes', 'found', 'undecoded_records'];
const ENDS = {
    all: 'search complete',
    withheld: 'the withheld records were not searched',
    partial: 'search incomplete',
    found: 'paused at the limit of matches',
    shutting_down: 'the node is shutting down',
};

/** Returns the conditions of the search in an address, including the empty ones.
 * @param {URLSearchParams} query @returns {Record<string, string>} */
export const conditionsOf = (query) => Object.fromEntries([...Object.keys(FIELDS), 'ignore_case'].map((name) => [name, query.get(name) ?? '']));

/** Changes to the address that remove all conditions. */
export const NO_CONDITIONS = conditionsOf(new URLSearchParams());

/** Rewrites conditions as the HTTP API takes them. A match is shown as `name: value`, so that form is accepted too.
 * @param {Record<string, string>} draft @returns {Record<string, string>} */
function readConditions(draft) {
    const withEquals = (/** @type {string} */ text) => text.replace(/^([^=]*?): /, '$1=');
    const instant = (/** @type {string} */ text) => (text.trim() === '' ? '' : readInstant(text));
    const json = withEquals(draft.json).replace(/^[^=]+/, (path) => (path.startsWith('/') ? path : toPointer(path.trim())));
    return { ...draft, header: withEquals(draft.header), json, since: instant(draft.since), until: instant(draft.until) };
}

/** The search box, and the other conditions on request. The address changes when the form is submitted.
 * @param {{ query: URLSearchParams, isActive: boolean, onSubmit: () => void, children: import('../parts.js').Child }} props
 *     `children` are shown beside the search box. */
export function SearchForm({ query, isActive, onSubmit, children }) {
    const current = conditionsOf(query);
    const [draft, setDraft] = useState(current);
    const others = Object.entries(FIELDS).filter(([name]) => name !== 'contains');
    const [isExpanded, setExpanded] = useState(false);
    useEffect(() => {
        setDraft(current);
        if (others.some(([name]) => current[name] !== '')) setExpanded(true);
    }, [JSON.stringify(current)]);
    const set = (/** @type {string} */ name) => (/** @type {string} */ value) => setDraft((before) => ({ ...before, [name]: value }));
    const [error, setError] = useState(/** @type {Error | null} */ (null));
    const apply = (/** @type {Record<string, string>} */ typed) => {
        try {
            const conditions = readConditions(typed);
            const isEmpty = Object.keys(FIELDS).every((name) => conditions[name] === '');
            setError(null);
            change({ ...conditions, from: isEmpty ? null : 'search', before: null, after: null });
            onSubmit();
        } catch (failure) {
            setError(/** @type {Error} */ (failure));
        }
    };
    const submit = (/** @type {Event} */ event) => {
        event.preventDefault();
        apply(draft);
    };
    const toggleCase = () => {
        const ignore_case = draft.ignore_case === 'true' ? '' : 'true';
        set('ignore_case')(ignore_case);
        if (isActive) apply({ ...draft, ignore_case });
    };
    const used = others.filter(([name]) => draft[name] !== '').length;
    return html`<form class="fields" role="search" onSubmit=${submit}>
        <div class="bar">
            <div class="search">
                <${Filter} label="Search keys and values" value=${draft.contains} set=${set('contains')} />
                <button class="main">Search</button>
                <button type="button" aria-expanded=${isExpanded} onClick=${() => setExpanded(!isExpanded)}>Filters${used > 0 && ` (${used})`}</button>
                ${isActive && html`<button type="button" onClick=${() => change({ ...NO_CONDITIONS, from: null })}>Clear</button>`}
            </div>
            <label class="check case"><input type="checkbox" checked=${draft.ignore_case === 'true'} onChange=${toggleCase} />Ignore case</label>
            ${children}
        </div>
        ${
            isExpanded &&
            html`<div class="row">
            ${others.map(([name, [label, placeholder]]) => html`<${Field} label=${label} placeholder=${placeholder} value=${draft[name]} set=${set(name)} />`)}</div>`
        }
        <${Failure} error=${error} />
    </form>`;
}

/** Runs the search in the address, and shows its progress and results. */
export default function Search({ topic, query, round, mayProduce, onProduced }) {
    const [firstRound] = useState(round);
    const [records, setRecords] = useState(/** @type {any[]} */ ([]));
    const [progress, setProgress] = useState(/** @type {Progress | null} */ (null));
    const [state, setState] = useState({ busy: true, error: /** @type {Error | null} */ (null) });
    const running = useRef(new AbortController());

    const conditions = useMemo(() => conditionsOf(query), []);
    const reached = useRef(/** @type {Progress | null} */ (null));

    /** Scans from where the previous request ended. @param {AbortSignal} signal */
    const scan = async (signal) => {
        const earlier = reached.current;
        const said = Object.entries(conditions).filter(([, value]) => value !== '');
        const left = FOUND_MAX - ((earlier?.found ?? 0) % FOUND_MAX);
        const wanted = new URLSearchParams([...said, ['max_found', String(left)], ['decode', 'schema'], ['partial', 'true']]);
        const partition = query.get('partition') ?? '';
        if (earlier || partition !== '') wanted.set('offsets', earlier?.offsets ?? `${partition}:earliest`);
        let isComplete = false;
        await stream(`v1/topics/${path(topic.name)}/search?${wanted}`, signal, (lines) => {
            const read = lines
                .split('\n')
                .filter((line) => line !== '')
                .map((line) => /** @type {any} */ (parse(line)));
            const found = read.filter((line) => line.offset !== undefined);
            // Of a page that was left half-way some are there already.
            const isNew = (/** @type {any[]} */ before) => (/** @type {any} */ record) =>
                !before.some((each) => keyOf(each) === keyOf(record));
            if (found.length > 0) setRecords((before) => [...before, ...found.filter(isNew(before))]);
            const last = read.findLast((line) => line.scanned_records !== undefined);
            if (last) {
                for (const total of TOTALS) if (earlier?.[total]) last[total] = (last[total] ?? 0) + earlier[total];
                isComplete = last.end !== undefined && last.end !== 'shutting_down';
                reached.current = last;
                setProgress(last);
            }
            const failed = read.find((line) => line.error_code);
            if (failed) throw new Error(failed.message);
        });
        if (!isComplete) throw new NoResponse();
    };
    const begin = async () => {
        running.current.abort();
        const mine = new AbortController();
        running.current = mine;
        setState({ busy: true, error: null });
        const error = await retrying(() => scan(mine.signal), mine.signal).then(() => null, (failure) => failure);
        if (running.current === mine) setState({ busy: false, error: mine.signal.aborted ? null : error });
    };
    useEffect(() => {
        begin();
        return () => running.current.abort();
    }, []);
    const total = progress ? progress.scanned_records + progress.left_records : 0;
    const isWithheld = progress?.end === 'all' && progress.held_back !== undefined;
    const reason = isWithheld ? 'withheld' : progress?.end;
    const end = reason && (ENDS[/** @type {keyof typeof ENDS} */ (reason)] ?? reason);
    const summary = progress
        ? `${count(progress.found)} found in ${count(progress.scanned_records)} of ${count(total)} records, ${size(progress.scanned_bytes)}${end ? `; ${end}` : ''}`
        : state.busy && 'Searching …';
    return html`
        <${Failure} error=${state.error} />
        ${round !== firstRound && html`<p class="notice">These results lack what you have produced since. Search again to include it.</p>`}
        ${
            progress?.missing &&
            html`<div class="notice bad" role="alert">${progress.missing.map(
                (it) => html`<div>Partition ${it.partition} could not be searched, so its matches may be missing: ${it.message}</div>`,
            )}</div>`
        }
        <${HeldBack} partitions=${progress?.held_back} />
        <div class="tools">
            ${state.busy && html`<button onClick=${() => running.current.abort()}>Stop</button>`}
            ${!state.busy && progress?.end !== 'all' && (progress || !state.error || state.error instanceof NoResponse) && html`<button onClick=${begin}>${progress?.end === 'partial' ? 'Search the missing partitions' : 'Continue'}</button>`}
            ${progress && html`<${Meter} part=${total === 0 ? 1 : progress.scanned_records / total} label="Records scanned" />`}
            <span role="status">${summary}</span>
            ${progress?.undecoded_records && html`<span class="warn">${count(progress.undecoded_records)} not decoded, searched as bytes</span>`}
            <${ExportButtons} topic=${topic.name} records=${records} />
        </div>
        ${records.length > 0 && html`<${RecordList} topic=${topic} records=${records} conditions=${conditions} mayProduce=${mayProduce} onProduced=${onProduced} />`}
        ${records.length === 0 && progress?.end === 'all' && html`<${Empty}>No ${isWithheld && 'readable '}record matches.${conditions.ignore_case !== 'true' && ' The search is case-sensitive.'}</${Empty}>`}`;
}
