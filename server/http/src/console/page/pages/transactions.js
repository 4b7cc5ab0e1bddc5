// @ts-check
/** Transactional ids: a paged list, and the latest transaction of one id. */

import { call, mayWrite, path } from '../api.js';
import { span, time } from '../format.js';
import { html, useState } from '../html.js';
import { useLive } from '../live.js';
import { Action, Empty, Failure, Field, Filter, Pill } from '../parts.js';
import { usePermissions } from '../permissions.js';
import { change, go, href } from '../route.js';
import { Table } from '../table.js';

/** @typedef {{ transactional_id: string, state: string, producer_id: string, producer_epoch: number, timeout_ms: number,
 *     started_at_ms: number | null, age_ms: number | null, updated_at_ms: number, coordinator: number }} Summary
 * @typedef {{ topic: string, partition: number }} Partition
 * @typedef {Summary & { partitions: Partition[], has_offsets: boolean }} Transaction */

const PAGE_SIZE = 100;
const REFRESH_MS = 3000;
/** The choices of the state filter, by the value of the `state` parameter. */
const STATES = {
    '': 'All',
    'open,committing,aborting': 'Active',
    open: 'Open',
    committing: 'Committing',
    aborting: 'Aborting',
    committed: 'Committed',
    aborted: 'Aborted',
    empty: 'Empty',
};

/** @param {number | null} ms @returns {string} */
const duration = (ms) => (ms === null ? '–' : span(ms / 1000));

/** @param {{ of: Summary }} props */
const State = ({ of }) => html`<${Pill} tone=${of.age_ms === null ? 'faint' : 'warn'}>${of.state}</${Pill}>`;

/** The server sorts by id. The columns are not sortable, because that would order only one page.
 * @type {import('../table.js').Column<Summary>[]} */
const COLUMNS = [
    {
        name: 'Transactional id',
        of: (it) => html`<a href=${href(['transactions', it.transactional_id])}><bdi>${it.transactional_id}</bdi></a>`,
    },
    { name: 'State', of: (it) => html`<${State} of=${it} />` },
    { name: 'Age', number: true, of: (it) => duration(it.age_ms) },
    { name: 'Timeout', number: true, kind: 'optional', of: (it) => duration(it.timeout_ms) },
    { name: 'Last used', kind: 'optional', of: (it) => time(it.updated_at_ms) },
    { name: 'Coordinator', number: true, kind: 'optional', of: (it) => it.coordinator },
];

/** @type {import('../table.js').Column<Partition>[]} */
const PARTITION_COLUMNS = [
    { name: 'Topic', of: (it) => html`<a href=${href(['topics', it.topic])}>${it.topic}</a>`, sort: (it) => it.topic },
    { name: 'Partition', number: true, of: (it) => it.partition, sort: (it) => it.partition },
];

/** @param {{ query: URLSearchParams }} props */
function List({ query }) {
    const [state, prefix, after] = ['state', 'prefix', 'after'].map((name) => query.get(name) ?? '');
    const parameters = Object.entries({ state, prefix, after, limit: String(PAGE_SIZE) }).filter(([, value]) => value !== '');
    const page = useLive(`v1/transactions?${new URLSearchParams(parameters)}`, REFRESH_MS);
    /** @type {Summary[]} */
    const rows = page.data?.transactions ?? [];
    /** @type {string | null} */
    const next = page.data?.next ?? null;
    // Each page gets a history entry, so that the browser's Back button leads to the previous one.
    const turnTo = (/** @type {string | null} */ id) => go(href(['transactions'], { state, prefix, after: id }));
    const isPaged = after !== '' || next !== null;
    let none = 'There are no transactional ids to show. An id appears when a transactional producer starts.';
    if (state !== '' || prefix !== '') none = 'No transactional id matches the filters.';
    if (isPaged) none = 'This page has no matching transactional ids.';
    return html`
        <div class="head"><h1>Transactions</h1>
            <div class="end"><${Filter} label="Filter by id prefix" value=${prefix}
                set=${(/** @type {string} */ value) => change({ prefix: value, after: null })} /></div></div>
        <div class="bar">
            <${Field} label="State" value=${state} options=${STATES}
                set=${(/** @type {string} */ value) => change({ state: value, after: null })} />
            ${isPaged && html`<button disabled=${after === ''} onClick=${() => turnTo(null)}>First page</button>`}
            ${isPaged && html`<button disabled=${next === null} onClick=${() => turnTo(next)}>Next page</button>`}
        </div>
        ${page.data && html`<${Failure} error=${page.error} />`}
        ${
            rows.length === 0
                ? html`<${Empty} live=${page}>${none}</${Empty}>`
                : html`<${Table} label="Transactional ids" columns=${COLUMNS} rows=${rows}
                    keyOf=${(/** @type {Summary} */ it) => it.transactional_id} />`
        }`;
}

/** @param {{ of: Transaction }} props */
function Facts({ of }) {
    const facts = [
        ['Producer id', of.producer_id],
        ['Producer epoch', of.producer_epoch],
        ['Coordinator', `Broker ${of.coordinator}`],
        ['Timeout', duration(of.timeout_ms)],
        ['Last used', time(of.updated_at_ms)],
    ];
    if (of.started_at_ms !== null) {
        facts.push(['Started', `${time(of.started_at_ms)} (${duration(of.age_ms)} ago)`]);
        facts.push(['Group offsets', of.has_offsets ? 'included' : 'none']);
    }
    return html`
        <dl class="pairs">${facts.map(([name, value]) => html`<dt>${name}</dt><dd>${value}</dd>`)}</dl>
        ${
            of.partitions.length > 0 &&
            html`<h2>Partitions</h2>
            <p class="faint">In these partitions, consumers of committed records wait at the transaction's first record until it ends.</p>
            <${Table} label="Partitions of the transaction" columns=${PARTITION_COLUMNS} rows=${of.partitions}
                keyOf=${(/** @type {Partition} */ it) => `${it.topic}/${it.partition}`} />`
        }`;
}

/** @param {{ id: string }} props */
function Detail({ id }) {
    const url = `v1/transactions/${path(id)}`;
    const live = useLive(url, REFRESH_MS);
    const may = usePermissions({ transactional_id: id });
    // The start time tells the transaction that the user chose from the producer's later ones.
    const [startedAt, choose] = useState(/** @type {number | null} */ (null));
    /** @type {Transaction | null} */
    const transaction = live.data;
    const abort = async () => {
        await call('POST', `${url}/abort?started_at_ms=${startedAt}`);
        live.reload();
    };
    const mayAbort = mayWrite && may.transactionalId('write') && transaction?.state === 'open';
    return html`
        <div class="head"><a href="#/transactions">Transactions</a><span aria-hidden="true">/</span><h1><bdi>${id}</bdi></h1>
            ${transaction && html`<${State} of=${transaction} />`}
            ${mayAbort && html`<div class="end"><button class="danger" onClick=${() => choose(transaction.started_at_ms)}>Abort …</button></div>`}</div>
        ${transaction ? html`<${Failure} error=${live.error} /><${Facts} of=${transaction} />` : html`<${Empty} live=${live} />`}
        ${
            startedAt !== null &&
            html`<${Action} title="Abort the open transaction?" action="Abort transaction" danger run=${abort}
                close=${() => choose(null)}>
            <p>The records and group offsets of the transaction that <bdi class="mono">${id}</bdi> began at ${time(startedAt)} will be discarded, and its
                producer will be unable to commit it. This cannot be undone.</p></${Action}>`
        }`;
}

/** @param {{ route: import('../route.js').Route }} props */
export default function Page({ route }) {
    const id = route.parts[1];
    return id === undefined ? html`<${List} query=${route.query} />` : html`<${Detail} key=${id} id=${id} />`;
}
