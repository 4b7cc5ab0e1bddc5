// @ts-check
/** Work queues: the list, and one queue with its partitions, scheduled jobs and dead records. */

import { call, mayWrite, path } from '../api.js';
import { due } from '../delivery-time.js';
import { ago, count, duration, plural } from '../format.js';
import { html, useState } from '../html.js';
import { useLive } from '../live.js';
import { Action, Empty, Failure, Filter, Pill } from '../parts.js';
import { usePermissions } from '../permissions.js';
import { amount, oldestReady, QueueLink } from '../queues.js';
import { change, href } from '../route.js';
import { Table } from '../table.js';
import { DeadRecords } from './dead-records.js';
import { HeldBack } from './held-back.js';
import { QueueCharts } from './queue-charts.js';
import { ScheduledJobs } from './scheduled-jobs.js';

/** @typedef {import('../queues.js').Counted} Counted
 * @typedef {import('../queues.js').Summary} Summary
 * @typedef {Counted & { topic: string, partition: number, leader: number, oldest_timestamp: number | null, at_limit: boolean,
 *     dead_letter_error: string | null }} Partition
 * @typedef {Summary & { partitions: Partition[] }} Queue */

const REFRESH_MS = 3000;
/** The wait for the second sample, which gives the first rate. */
const SECOND_SAMPLE_MS = 1000;
const STATES = { ready: 'Ready', locked: 'Locked', delayed: 'Delayed', dead: 'Dead' };

/** @param {string} topic */
const topicLink = (topic) => html`<a href=${href(['topics', topic])}>${topic}</a>`;

/** @param {Partition} of @returns {string} */
const partitionName = (of) => `${of.topic}-${of.partition}`;

/** @type {import('../table.js').Column<Counted>[]} */
const COUNT_COLUMNS = Object.entries({ ...STATES, expired_total: 'Expired' }).map(([field, name]) => ({
    name,
    number: true,
    of: (it) => amount(it, it.counts[field]),
    sort: (it) => it.counts[field],
}));

/** @type {import('../table.js').Column<Summary>[]} */
const COLUMNS = [
    { name: 'Queue', of: (it) => html`<${QueueLink} name=${it.name} />`, sort: (it) => it.name },
    { name: 'Topics', kind: 'optional', of: (it) => (it.topics.length === 1 ? topicLink(it.topics[0]) : plural(it.topics.length, 'topic')) },
    ...COUNT_COLUMNS,
    { name: 'Oldest ready', number: true, of: oldestReady, sort: (it) => it.oldest_ready_age_ms ?? null },
];

/** @type {import('../table.js').Column<Partition>[]} */
const PARTITION_COLUMNS = [
    {
        name: 'Partition',
        of: (it) => html`<a href=${href(['topics', it.topic])}>${partitionName(it)}</a> ${it.at_limit && html`<${Pill} tone="warn">at limit</${Pill}>`}`,
        sort: partitionName,
    },
    ...COUNT_COLUMNS,
    {
        name: 'Oldest unfinished',
        kind: 'optional',
        of: (it) => (it.oldest_timestamp === null ? '–' : ago(it.oldest_timestamp)),
        sort: (it) => it.oldest_timestamp,
    },
    { name: 'Leader', number: true, kind: 'optional', of: (it) => it.leader, sort: (it) => it.leader },
];

/** @param {{ filter: string }} props */
function List({ filter }) {
    const live = useLive('v1/queues', REFRESH_MS);
    /** @type {Summary[]} */
    const queues = live.data?.queues ?? [];
    const rows = queues.filter((it) => it.name.toLowerCase().includes(filter.trim().toLowerCase()));
    const none = html`There are no queues to show. Create one with <code>ottla queue create</code>, or start a Kafka share consumer.`;
    return html`
        <div class="head"><h1>Queues</h1>
            <div class="end"><${Filter} label="Filter queues" value=${filter}
                set=${(/** @type {string} */ value) => change({ filter: value })} /></div></div>
        ${
            rows.length === 0
                ? html`<${Empty} live=${live}>${queues.length === 0 ? none : 'No queue matches the filter.'}</${Empty}>`
                : html`<${Failure} error=${live.error} /><${HeldBack} partitions=${live.data.held_back} />
                    <${Table} label="Queues" columns=${COLUMNS} rows=${rows} keyOf=${(/** @type {Summary} */ it) => it.name} />`
        }`;
}

/** @param {{ of: Queue }} props */
function Problems({ of }) {
    const { dying, expired_total: expired } = of.counts;
    const error = of.partitions.find((it) => it.dead_letter_error !== null)?.dead_letter_error;
    const problems = [
        of.unavailable_partitions && `The counts omit ${plural(of.unavailable_partitions, 'unavailable partition')}.`,
        error && `${plural(dying, 'dead letter')} cannot be written: ${error}`,
        expired && `Retention or a trim removed ${plural(expired, 'unprocessed record')}.`,
    ];
    return html`${problems.filter(Boolean).map((text) => html`<p class="notice bad">${text}</p>`)}`;
}

/** @param {Queue} of @returns {string} */
function nextDue(of) {
    if (typeof of.next_due_at === 'number') return due(of.next_due_at);
    return of.scheduled || of.unavailable_partitions ? 'unknown' : '–';
}

/** @param {{ of: Queue, children: import('../parts.js').Child }} props `children` follow the partitions */
function Facts({ of, children }) {
    const { config } = of;
    const total = (/** @type {string} */ field) => amount(of, of.counts[field]);
    const totals = [
        ['Ready', total('ready')],
        ['Oldest ready', oldestReady(of)],
        ['Locked', total('locked')],
        ['Delayed', of.scheduled ? `${total('delayed')}, of which ${amount(of, of.scheduled)} scheduled` : total('delayed')],
        ['Next due', nextDue(of)],
        ['Dead', total('dead')],
        ['Acknowledged', total('acknowledged_total')],
    ];
    const settings = [
        ['Delivery delay', of.delay_ms ? duration(of.delay_ms) : 'none'],
        ['Lock', duration(config.lock_ms)],
        ['Deliveries per record', count(config.deliveries_max)],
        ['Locks per partition', count(config.locks_max)],
        ['Back-off', config.backoff_ms === 0 ? 'none' : `${duration(config.backoff_ms)} to ${duration(config.backoff_max_ms)}`],
        ['Order by key', config.order_by_key ? 'yes' : 'no'],
        ['Dead-letter topic', config.dead_letter_topic ? topicLink(config.dead_letter_topic) : 'none'],
    ];
    const pairs = (/** @type {unknown[][]} */ rows) =>
        html`<dl class="pairs">${rows.map(([name, value]) => html`<dt>${name}</dt><dd>${value}</dd>`)}</dl>`;
    return html`
        ${pairs(totals)}
        <h2>Partitions</h2>
        ${
            of.partitions.length === 0
                ? html`<${Empty}>There are no partitions to show.</${Empty}>`
                : html`<${Table} label="Partitions of the queue" columns=${PARTITION_COLUMNS} rows=${of.partitions} keyOf=${partitionName} />`
        }
        ${children}
        <h2>Settings</h2>
        ${pairs(settings)}`;
}

/** @param {{ name: string, query: URLSearchParams }} props */
function Detail({ name, query }) {
    const url = `v1/queues/${path(name)}`;
    const live = useLive(url, REFRESH_MS, SECOND_SAMPLE_MS);
    const may = usePermissions({ group: name });
    const [isConfirming, setConfirming] = useState(false);
    /** @type {Queue | null} */
    const queue = live.data;
    const hasDead = queue !== null && queue.counts.dead > 0;
    const redrive = async () => {
        const { redriven } = await call('POST', `${url}/redrive`);
        live.reload();
        return `${plural(redriven, 'record')} will be delivered again.`;
    };
    const deadRecords = (/** @type {Queue} */ of) => {
        if (!may.group('read')) return hasDead && may.isLoaded && html`<p class="faint">Listing the dead records requires Read on the queue and its topics.</p>`;
        return html`<${DeadRecords} queue=${name} total=${of.counts.dead} from=${query.get('dead') ?? ''} changed=${live.reload} />`;
    };
    const scheduledJobs = (/** @type {Queue} */ of) => {
        const hasJobs = Boolean(of.scheduled || of.next_due_at);
        if (!may.group('read')) return hasJobs && may.isLoaded && html`<p class="faint">Listing the scheduled jobs requires Read on the queue and its topics.</p>`;
        return html`<${ScheduledJobs} queue=${name} hasJobs=${hasJobs} query=${query} changed=${live.reload} />`;
    };
    return html`
        <div class="head"><a href="#/queues">Queues</a><span aria-hidden="true">/</span><h1><bdi>${name}</bdi></h1>
            ${
                mayWrite &&
                may.group('read') &&
                html`<div class="end"><button disabled=${!hasDead} onClick=${() => setConfirming(true)}>Redrive …</button></div>`
            }</div>
        ${
            queue
                ? html`<${Failure} error=${live.error} /><${Problems} of=${queue} /><${HeldBack} partitions=${live.data.held_back} />
                    <${QueueCharts} queue=${queue} isStale=${live.error !== null} />
                    <${Facts} of=${queue}>${scheduledJobs(queue)}${deadRecords(queue)}</${Facts}>`
                : html`<${Empty} live=${live} />`
        }
        ${
            isConfirming &&
            html`<${Action} title="Redrive the dead records?" action="Redrive" once run=${redrive} disabled=${!hasDead}
                close=${() => setConfirming(false)}>
            <p>Workers will receive the dead records of <bdi class="mono">${name}</bdi> again, with new delivery counts.</p></${Action}>`
        }`;
}

/** @param {{ route: import('../route.js').Route }} props */
export default function Page({ route }) {
    const name = route.parts[1];
    if (name === undefined) return html`<${List} filter=${route.query.get('filter') ?? ''} />`;
    return html`<${Detail} key=${name} name=${name} query=${route.query} />`;
}
