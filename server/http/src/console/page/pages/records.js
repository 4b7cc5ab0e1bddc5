// @ts-check
/** The records of a topic: a page of them, those that come, or those that are looked for. */

import { get, getRecords, path } from '../api.js';
import { count, plural } from '../format.js';
import { html, useEffect, useRef, useState } from '../html.js';
import { readCount, readInstant, tryRead } from '../input.js';
import { Empty, Failure, Field } from '../parts.js';
import { change, href } from '../route.js';
import { stableEnd } from './gaps.js';
import { LiveHeldBack } from './held-back.js';
import { ExportButtons, keyOf, RecordList } from './record-list.js';
import Search, { conditionsOf, NO_CONDITIONS, SearchForm } from './search.js';
import Tail from './tail.js';
import { load, wantedStart, written } from './window.js';

const FROM = { latest: 'Newest', earliest: 'Oldest', offset: 'Offset', time: 'Time' };

/** Which choice of `FROM` an address means: `latest`, `123`, `@2026-12-21T10:00Z`, `live`.
 * @param {string} from */
function choice(from) {
    if (from.startsWith('@')) return 'time';
    return /^\d+$/.test(from) ? 'offset' : from;
}

/** The number of partitions whose missing offsets are explained. */
const EXPLAINED_MAX = 5;

/** Explains why a page lacks the record at which it was asked to begin in a partition. Returns null if nothing is missing.
 * @param {import('./window.js').Wanted} wanted @param {any} page @param {any} bounds the partition in the page's response
 * @returns {string | null} */
function missingStart(wanted, { answer, records }, bounds) {
    const { partition, log_start_offset: first, high_watermark: end } = bounds;
    const offset = wantedStart(wanted, partition);
    if (offset === undefined || bounds.message) return null;
    const place = `offset ${count(offset)} of partition ${partition}`;
    if (offset < first) return `The record at ${place} is gone: retention or a trim has removed everything before offset ${count(first)}.`;
    // Only the first page of one partition stands for a particular record.
    if (wanted.after !== '' || answer.partitions.length > 1 || records[0]?.offset === offset) return null;
    if (offset >= end) return `There is no record at ${place} yet.`;
    if (offset >= stableEnd(bounds)) return `An open transaction withholds ${place}.`;
    return `There is no record at ${place}: compaction removed it, its transaction was aborted, or the offset is a transaction marker.`;
}

function Page({ topic, query, round, mayProduce, onProduced }) {
    const partition = query.get('partition') ?? '';
    const wanted = {
        from: query.get('from') ?? 'latest',
        before: query.get('before') ?? '',
        after: query.get('after') ?? '',
        limit: Number(query.get('limit') ?? 50),
    };
    const [state, setState] = useState(/** @type {{ page: any, error: Error | null }} */ ({ page: null, error: null }));
    const [refreshed, setRefreshed] = useState(0);
    const selected = topic.partitions.filter((/** @type {any} */ it) => partition === '' || String(it.partition) === partition);
    // A read of a partition without a leader would wait for one, and hold up the records of the others.
    const places = selected.filter((/** @type {any} */ it) => it.leader !== null);
    const key = JSON.stringify([topic.name, partition, wanted, places.length]);
    useEffect(() => {
        if (places.length === 0) return;
        const ended = new AbortController();
        const url = `v1/topics/${path(topic.name)}`;
        const loading = async () => {
            // Offsets are clamped to the bounds of their partitions, and those of the topic's last poll can be seconds old.
            const current = wanted.from === 'latest' && wanted.before === '' && wanted.after === '' ? topic : await get(url, ended.signal);
            const bounds = places.map((/** @type {any} */ it) => current.partitions[it.partition] ?? it);
            return load(wanted, bounds, (query) => getRecords(`${url}/records?${query}`, ended.signal));
        };
        loading().then(
            (page) => ended.signal.aborted || setState({ page: { ...page, key, wanted }, error: null }),
            (error) => ended.signal.aborted || setState({ page: null, error }),
        );
        return () => ended.abort();
    }, [key, refreshed, round]);

    const { page, error } = state;
    if (places.length === 0) return html`<${Empty}>${selected.length === 0 ? `This topic has no partition ${partition}.` : 'No records can be read now.'}</${Empty}>`;
    if (error) return html`<${Failure} error=${error} /><div class="tools"><button onClick=${() => setRefreshed(refreshed + 1)}>Try again</button></div>`;
    if (!page) return html`<${Empty}>Loading …</${Empty}>`;
    const { answer, records, starts, ends } = page;
    const at = (/** @type {number} */ partition) =>
        answer.partitions.find((/** @type {any} */ it) => it.partition === partition);
    const isStart = [...starts].every(([partition, offset]) => offset <= at(partition).log_start_offset);
    const isEnd = [...ends].every(([partition, offset]) => offset >= stableEnd(at(partition)));
    const isMoved = wanted.before !== '' || wanted.after !== '';
    const missing = answer.partitions.flatMap((/** @type {any} */ it) => missingStart(page.wanted, page, it) ?? []);
    const isOtherTopic = wantedStart(wanted, 0) !== undefined && !isMoved && (query.get('topic_id') ?? topic.id) !== topic.id;
    if (isOtherTopic) missing.unshift('The linked record is gone: its topic was deleted, and this one has only the same name.');
    const opened = page.wanted.limit === 1 && records.length === 1 && missing.length === 0 ? keyOf(records[0]) : '';
    const failed = answer.partitions.filter((/** @type {any} */ it) => it.message);
    return html`
        ${failed.map((/** @type {any} */ it) => html`<p class="notice bad">Partition ${it.partition}: ${it.message}</p>`)}
        ${
            missing.length > 0 &&
            html`<div class="notice" role="status">${missing.slice(0, EXPLAINED_MAX).map((/** @type {string} */ text) => html`<div>${text}</div>`)}
                ${missing.length > EXPLAINED_MAX && html`<div>Records are also gone in ${plural(missing.length - EXPLAINED_MAX, 'more partition')}.</div>`}
                ${records.length > 0 && html`<div>The list shows other records.</div>`}</div>`
        }
        <div class="tools">
            <button disabled=${isStart} onClick=${() => change({ before: written(starts), after: null })}>Earlier</button>
            <button disabled=${isEnd} onClick=${() => change({ after: written(ends), before: null })}>Later</button>
            <button onClick=${() => (isMoved ? change({ before: null, after: null }) : setRefreshed(refreshed + 1))}>${isMoved ? 'Back to first page' : 'Refresh'}</button>
            <span class="faint">${page.key === key ? `${plural(records.length, 'record')}${isEnd ? '; no newer records yet' : ''}` : 'Loading …'}</span>
            <${ExportButtons} topic=${topic.name} records=${records} />
        </div>
        ${records.length === 0 ? html`<${Empty}>There are no records here.</${Empty}>` : html`<${RecordList} key=${opened} opened=${opened} topic=${topic} records=${records} mayProduce=${mayProduce} onProduced=${onProduced} />`}`;
}

/** Where a page begins, if it is a number or a time. It is followed once it is one.
 * @param {{ from: string, kind: string, choose: (from: string) => void }} props */
function Place({ from, kind, choose }) {
    const [text, setText] = useState(from.replace(/^@/, ''));
    // The field keeps what was typed, but follows a link to another start.
    const typed = useRef(from);
    useEffect(() => {
        if (from !== typed.current) setText(from.replace(/^@/, ''));
        typed.current = from;
    }, [from]);
    const read = (/** @type {string} */ value) => {
        if (kind === 'time') return `@${readInstant(value)}`;
        if (readCount(value) < 0) throw new Error('An offset cannot be negative.');
        return String(readCount(value));
    };
    const set = (/** @type {string} */ value) => {
        setText(value);
        const start = tryRead(read, value).value;
        if (start === undefined) return;
        typed.current = start;
        choose(start);
    };
    const { error } = tryRead(read, text);
    return html`<${Field} label=${kind === 'time' ? 'Time' : 'Offset'} value=${text} set=${set} aria-invalid=${error !== null}
        onKeyDown=${(/** @type {KeyboardEvent} */ event) => event.key === 'Enter' && event.preventDefault()} />
        ${error && html`<span class="bad" style=${{ order: 1, flexBasis: '100%' }}>${error.message} The list still has its previous start.</span>`}`;
}

export default function Records({ topic, route, round, mayProduce, onProduced }) {
    const [searches, setSearches] = useState(0);
    const { query } = route;
    const from = query.get('from') ?? 'latest';
    const kind = choice(from);
    const show = (/** @type {string} */ next) => {
        const start = { offset: '0', time: `@${new Date(Date.now() - 3_600_000).toISOString()}` }[next] ?? next;
        change({ ...NO_CONDITIONS, from: start, before: null, after: null, topic_id: null });
    };
    const all = Object.fromEntries(
        topic.partitions.map((/** @type {any} */ it) => [it.partition, it.partition]),
    );
    const partition = query.get('partition') ?? '';
    const leaderless = topic.partitions.filter((/** @type {any} */ it) => it.leader === null).length;
    const isPaged = kind !== 'live' && kind !== 'search';
    return html`
        <${SearchForm} query=${query} isActive=${kind === 'search'} onSubmit=${() => setSearches(searches + 1)}>
            <button type="button" class="live" aria-pressed=${kind === 'live'} onClick=${() => show(kind === 'live' ? 'latest' : 'live')}>Live tail</button>
            <${Field} label="Partition" value=${partition} set=${(value) => change({ partition: value, before: null, after: null })} options=${{ '': 'All', ...all }} />
            ${isPaged && html`<${Field} label="Start at" value=${kind} set=${show} options=${FROM} />`}
            ${(kind === 'offset' || kind === 'time') && html`<${Place} key=${kind} from=${from} kind=${kind} choose=${(start) => change({ from: start, before: null, after: null, topic_id: null })} />`}
            ${
                isPaged &&
                html`<${Field} label="Page size" value=${query.get('limit') ?? '50'}
                set=${(value) => change({ limit: value })} options=${{ 1: '1', 50: '50', 200: '200', 500: '500' }} />`
            }
        </${SearchForm}>
        ${leaderless > 0 && html`<p class="notice bad">The records of <a href=${href(['topics', topic.name, 'partitions'])}>${plural(leaderless, 'partition')} without a leader</a> are unavailable.</p>`}
        ${kind !== 'search' && html`<${LiveHeldBack} topic=${topic.name} partition=${partition} />`}
        ${kind === 'live' && html`<${Tail} topic=${topic} partition=${partition} mayProduce=${mayProduce} />`}
        ${kind === 'search' && html`<${Search} key=${JSON.stringify([conditionsOf(query), partition, searches])} topic=${topic} query=${query} round=${round} mayProduce=${mayProduce} onProduced=${onProduced} />`}
        ${isPaged && html`<${Page} topic=${topic} query=${query} round=${round} mayProduce=${mayProduce} onProduced=${onProduced} />`}`;
}
