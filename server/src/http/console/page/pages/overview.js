// @ts-check
/** How the cluster is, in words and in numbers. */

import { byGroup, rates, ratesOfAll } from '../activity.js';
import { ago, count, plural, short, size, span } from '../format.js';
import { html } from '../html.js';
import { useLive } from '../live.js';
import { Chart, Empty, Failure, Pill } from '../parts.js';
import { href } from '../route.js';

/** Groups and events that are shown here. */
const SHOWN = 8;

/** The names behind what a reason counts, as far as there is room for them.
 * @param {string} reason @param {any} health */
function withNames(reason, health) {
    const lists = /** @type {[string, (string | number)[]][]} */ ([
        ['node', health.nodes_down],
        ['without a leader', health.leaderless],
        ['without a quorum', health.without_quorum],
        ['out of sync', health.under_replicated],
    ]);
    const names = lists.find(([word]) => reason.includes(word))?.[1] ?? [];
    if (names.length === 0) return reason;
    return `${reason}: ${names.slice(0, SHOWN).join(', ')}${names.length > SHOWN ? ' …' : ''}`;
}

function State({ health }) {
    if (!health.data) return html`<${Empty} live=${health} />`;
    const { healthy, reasons, warnings } = health.data;
    const tone = healthy ? (warnings.length > 0 ? 'warn' : '') : 'bad';
    const words = healthy
        ? 'Every partition has a leader, and all replicas are in sync.'
        : 'These problems need attention:';
    return html`<section class=${`card state ${tone}`} aria-label="Health"><div>
        <h2>${healthy ? 'The cluster is healthy' : 'The cluster is unhealthy'}</h2>
        <p>${words}</p>
        <ul>${[...reasons.map((/** @type {string} */ reason) => withNames(reason, health.data)), ...warnings].map((text) => html`<li>• ${text}</li>`)}</ul>
    </div></section>`;
}

function Rate({ title, values, write }) {
    const now = values.at(-1) ?? 0;
    return html`<section class="card"><h2 class="label">${title}</h2>
        <div class="large">${write(now)}/s</div>
        <${Chart} values=${values} label=${`${title} in the last ten minutes: now ${write(now)} per second, peak ${write(Math.max(0, ...values))}`} />
    </section>`;
}

function Brokers({ cluster, activity }) {
    const rows = cluster.brokers.map((/** @type {any} */ broker) => {
        const samples = activity?.nodes.find((/** @type {any} */ node) => node.node === broker.id)?.samples ?? [];
        const [last, records] = [samples.at(-1), rates(samples, 'produced_records').at(-1)?.rate ?? 0];
        return html`<tr key=${broker.id}>
            <td><a href=${href(['brokers'])}>${broker.id}</a>${broker.id === cluster.controller ? html` <span class="faint">controller</span>` : ''}</td>
            <td>${broker.alive ? html`<span class="good">reachable</span>` : html`<span class="bad">unreachable</span>`}</td>
            <td class="number">${count(last?.leading)}</td>
            <td class="number">${short(records)}</td>
            <td class="number">${size(last?.disk_free_bytes)}</td>
        </tr>`;
    });
    return html`<section class="card"><h2>Brokers</h2><div class="table" tabindex="0" role="region" aria-label="Brokers"><table>
        <thead><tr><th scope="col">Broker</th><th scope="col">State</th><th scope="col" class="number">Leads</th>
            <th scope="col" class="number">Records/s</th><th scope="col" class="number">Disk free</th></tr></thead>
        <tbody>${rows}</tbody>
    </table></div></section>`;
}

function Behind({ activity }) {
    const groups = [...byGroup(activity)].sort(([, a], [, b]) => b.records - a.records).filter(([, lag]) => lag.records > 0);
    const rows = groups.slice(0, SHOWN).map(
        ([group, lag]) => html`<li class="head"><a href=${href(['groups', group])}>${group}</a>
            <span class="end">${plural(lag.records, 'record')}<span class="faint">${span(lag.seconds)}</span></span></li>`,
    );
    return html`<section class="card"><h2>Lagging consumer groups</h2>
        ${rows.length > 0 ? html`<ul>${rows}</ul>` : html`<p class="faint">All groups are caught up.</p>`}</section>`;
}

function Events({ events }) {
    const last = [...(events.data?.events ?? [])].reverse();
    return html`<section class="card"><div class="head"><h2>Last events</h2><a class="end" href="#/timeline">Timeline</a></div>
        <${Failure} error=${events.error} />
        ${events.data && last.length === 0 && html`<p class="faint">No events yet.</p>`}
        <ul>${last.map((event) => html`<li key=${`${event.node}:${event.number}`}><span class="faint">${ago(event.at_ms)}</span> ${event.text}</li>`)}</ul>
    </section>`;
}

export default function Overview({ cluster, health }) {
    const activity = useLive('v1/activity', 5000);
    const events = useLive(`v1/events?limit=${SHOWN}`, 5000);
    const topics = useLive('v1/topics', 15_000);
    const partitions = topics.data?.topics.reduce(
        (/** @type {number} */ sum, /** @type {any} */ topic) => sum + topic.partitions,
        0,
    );
    return html`
        <div class="head"><h1>Overview</h1>
            ${topics.data && html`<${Pill}>${plural(topics.data.topics.length, 'topic')}, ${plural(partitions, 'partition')}</${Pill}>`}</div>
        <${State} health=${health} />
        ${
            activity.data &&
            html`<div class="cards">
            <${Rate} title="Records in" values=${ratesOfAll(activity.data, 'produced_records')} write=${short} />
            <${Rate} title="Bytes in" values=${ratesOfAll(activity.data, 'produced_bytes')} write=${size} />
            <${Rate} title="Bytes out" values=${ratesOfAll(activity.data, 'fetched_bytes')} write=${size} />
        </div>`
        }
        <div class="halves">
            ${cluster && html`<${Brokers} cluster=${cluster} activity=${activity.data} />`}
            ${activity.data && html`<${Behind} activity=${activity.data} />`}
            <${Events} events=${events} />
        </div>`;
}
