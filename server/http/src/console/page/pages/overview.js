// @ts-check
/** How the cluster is, in words and in numbers. */

import { byGroup, partitionsOn, rateInStep, ratesOfAll } from '../activity.js';
import { Chart } from '../chart.js';
import { describe, keyOf, notable, outagesOf, quorumLostAt, toneOf, withGaps } from '../events.js';
import { ago, count, plural, short, size, span } from '../format.js';
import { BrokerHealth, BrokerLinks, isLagIncomplete, lacksQuorum, Problem, Unknown } from '../health.js';
import { html } from '../html.js';
import { useLive } from '../live.js';
import { Empty, Failure, Pill } from '../parts.js';
import { amountOf, oldestReady, QueueLink, useQueues } from '../queues.js';
import { href } from '../route.js';

/** Groups, queues and events that are shown here. */
const SHOWN = 8;
/** The number of recent events in which notable events and outages are looked for. */
const EVENTS_MAX = 1000;

function State({ health }) {
    if (!health.data) return html`<${Empty} live=${health} />`;
    if (health.error) {
        return html`<section class="card state warn" aria-label="Health"><div>
            <h2>The cluster's health is unknown</h2><p>The last health check failed: ${health.error.message}</p></div></section>`;
    }
    const { healthy, reasons, warnings } = health.data;
    const tone = healthy ? (warnings.length > 0 ? 'warn' : '') : 'bad';
    const item = (/** @type {string} */ text) => html`<li><${Problem} text=${text} report=${health.data} /></li>`;
    return html`<section class=${`card state ${tone}`} aria-label="Health"><div>
        <h2>${healthy ? 'The cluster is healthy' : 'The cluster is unhealthy'}</h2>
        ${healthy && html`<p>Every partition has a leader, and all replicas are in sync.</p>`}
        <ul>${[...reasons, ...warnings].map(item)}</ul>
    </div></section>`;
}

function Rate({ title, points, isUnknown, write, base }) {
    const now = points.at(-1)?.value;
    return html`<section class="card"><h2 class="label">${title}</h2>
        <div class="large">${isUnknown || now === null ? html`<${Unknown} />` : now === undefined ? '–' : `${write(now)}/s`}</div>
        <${Chart} points=${points} format=${write} base=${base} label=${`${title} per second`} />
    </section>`;
}

function Rates({ cluster, activity, events, gaps }) {
    const isUnknown = lacksQuorum(cluster);
    const outages = outagesOf(events, cluster.brokers);
    const unknownFrom = isUnknown ? (quorumLostAt(events) ?? Math.max(0, ...outages.map((outage) => outage.from))) : null;
    const rate = (title, field, write, base) =>
        html`<${Rate} title=${title} points=${ratesOfAll(activity, field, outages, unknownFrom, gaps)} isUnknown=${isUnknown} write=${write} base=${base} />`;
    return html`<div class="cards rates">
        ${rate('Records in', 'produced_records', short, 1000)}
        ${rate('Bytes in', 'produced_bytes', size, 1024)}
        ${rate('Bytes out', 'fetched_bytes', size, 1024)}
    </div>`;
}

function Brokers({ cluster, activity, events }) {
    // The brokers' rates are those of the chart's last step, so that they add up to the cluster's rate.
    const step = activity && ratesOfAll(activity, 'produced_records', outagesOf(events, cluster.brokers), null).at(-1)?.at;
    const rows = cluster.brokers.map((/** @type {any} */ broker) => {
        const samples = activity?.nodes.find((/** @type {any} */ node) => node.node === broker.id)?.samples ?? [];
        const last = samples.at(-1);
        const records = last && step && rateInStep(samples, 'produced_records', step);
        return html`<tr key=${broker.id}>
            <td><a href=${href(['brokers'])}>${broker.id}</a>${broker.id === cluster.controller ? html` <span class="faint">controller</span>` : ''}</td>
            <td><${BrokerHealth} broker=${broker} activity=${activity} /></td>
            <td class="number">${count(partitionsOn(activity, broker.id).leading)}</td>
            <td class="number optional">${records === undefined ? '–' : short(records)}</td>
            <td class="number optional">${size(last?.disk_free_bytes)}</td>
        </tr>`;
    });
    return html`<section class="card"><h2>Brokers</h2><div class="table" tabindex="0" role="region" aria-label="Brokers"><table>
        <thead><tr><th scope="col">Broker</th><th scope="col">State</th><th scope="col" class="number">Partitions led</th>
            <th scope="col" class="number optional">Records/s</th><th scope="col" class="number optional">Disk free</th></tr></thead>
        <tbody>${rows}</tbody>
    </table></div></section>`;
}

function Behind({ activity, cluster, health }) {
    const all = lacksQuorum(cluster) ? [] : [...byGroup(activity)];
    const groups = all.sort(([, a], [, b]) => b.records - a.records).filter(([, lag]) => lag.records > 0);
    const rows = groups.slice(0, SHOWN).map(
        ([group, lag]) => html`<li class="head"><a href=${href(['groups', group])}>${group}</a>
            <span class="end">${plural(lag.records, 'record')}<span class="faint">${span(lag.seconds)}</span></span></li>`,
    );
    let note = '';
    if (lacksQuorum(cluster)) note = 'Consumer lag is unknown while the cluster has no quorum.';
    else if (isLagIncomplete(cluster, health.data)) note = 'The lag in unavailable partitions is unknown.';
    else if (rows.length === 0) note = all.length > 0 ? 'All groups are caught up.' : 'No group’s lag has been measured yet.';
    return html`<section class="card"><h2>Lagging consumer groups</h2>
        ${rows.length > 0 && html`<ul>${rows}</ul>`}
        ${groups.length > SHOWN && html`<a href="#/groups">${plural(groups.length - SHOWN, 'more group')}</a>`}
        ${note && html`<p class="faint">${note}</p>`}</section>`;
}

/** Lists the queues with records that wait for a worker, the longest wait first. Delayed records are not overdue. */
function QueuesBehind() {
    const { queues, error } = useQueues();
    if (queues.length === 0 && !error) return null;
    const behind = queues
        .filter((it) => it.counts.ready > 0)
        .sort((a, b) => (b.oldest_ready_age_ms ?? 0) - (a.oldest_ready_age_ms ?? 0) || b.counts.ready - a.counts.ready);
    const rows = behind.slice(0, SHOWN).map(
        (it) => html`<li class="head" key=${it.name}><${QueueLink} name=${it.name} />
            <span class="end">${amountOf(it, it.counts.ready, 'ready record')}
                ${typeof it.oldest_ready_age_ms === 'number' && html`<span class="faint">${oldestReady(it)}</span>`}</span></li>`,
    );
    let note = '';
    if (error) note = `The backlog of queues is unknown: ${error.message}`;
    else if (queues.some((it) => it.unavailable_partitions)) note = 'The backlog in unavailable partitions is unknown.';
    else if (rows.length === 0) note = 'All queues are caught up.';
    return html`<section class="card" aria-label="Lagging queues"><h2>Lagging queues</h2>
        ${rows.length > 0 && html`<ul>${rows}</ul>`}
        ${behind.length > SHOWN && html`<a href="#/queues">${plural(behind.length - SHOWN, 'more queue')}</a>`}
        ${note && html`<p class="faint">${note}</p>`}</section>`;
}

function Events({ events }) {
    const last = notable(withGaps(events.data)).slice(-SHOWN).reverse();
    const item = (/** @type {import('../events.js').Event} */ event) =>
        html`<li key=${keyOf(event)}><span class="faint">${ago(event.at_ms)}</span>
            <span class=${toneOf(event)}><${BrokerLinks} text=${describe(event)} /></span></li>`;
    return html`<section class="card"><div class="head"><h2>Last events</h2><a class="end" href="#/timeline">Timeline, with leader elections</a></div>
        <${Failure} error=${events.error} />
        ${events.data && last.length === 0 && html`<p class="faint">No events yet.</p>`}
        <ul class="events">${last.map(item)}</ul>
    </section>`;
}

export default function Overview({ cluster, health }) {
    const activity = useLive('v1/activity', 5000);
    const events = useLive(`v1/events?limit=${EVENTS_MAX}`, 5000);
    const topics = useLive('v1/topics', 15_000);
    const partitions = topics.data?.topics.reduce(
        (/** @type {number} */ sum, /** @type {any} */ topic) => sum + topic.partitions,
        0,
    );
    return html`
        <div class="head"><h1>Overview</h1>
            ${topics.data && html`<${Pill}>${plural(topics.data.topics.length, 'topic')}, ${plural(partitions, 'partition')}</${Pill}>`}</div>
        <${State} health=${health} />
        ${cluster && activity.data && html`<${Rates} cluster=${cluster} activity=${activity.data} events=${events.data?.events ?? []} gaps=${events.data?.gaps} />`}
        <div class="halves">
            <div class="stack">
                ${cluster && html`<${Brokers} cluster=${cluster} activity=${activity.data} events=${events.data?.events ?? []} />`}
                ${activity.data && html`<${Behind} activity=${activity.data} cluster=${cluster} health=${health} />`}
                <${QueuesBehind} />
            </div>
            <${Events} events=${events} />
        </div>`;
}
