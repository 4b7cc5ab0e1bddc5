// @ts-check
/** The brokers: how busy each is, and taking one out or back in. */

import { rates } from '../activity.js';
import { call, get, mayWrite } from '../api.js';
import { count, plural, size } from '../format.js';
import { html, useEffect, useState } from '../html.js';
import { useLive } from '../live.js';
import { Action, Chart, Empty, Failure, Pill } from '../parts.js';
import { SettingsTable } from './settings.js';

/** What can be done with a broker: the state that it gets, and what that means. */
const CHANGES = {
    draining: ['Drain', 'For maintenance: the broker hands off leadership where possible and gets no new replicas. Its replicas stay.'],
    active: ['Reactivate', 'The broker leads partitions and receives new replicas again.'],
    leaving: [
        'Decommission',
        'The replicas move to other brokers, then the broker leaves the cluster permanently. The Moves page shows the progress.',
    ],
};

/** What a broker that leaves would set in motion, or what is in the way of stopping one.
 * @param {{ broker: any, state: keyof typeof CHANGES }} props */
function Effects({ broker, state }) {
    const [told, tell] = useState(/** @type {{ text: string, error: Error | null }} */ ({ text: '', error: null }));
    useEffect(() => {
        const asked = {
            draining: async () => {
                const stop = await get(`v1/brokers/${broker.id}/safe-to-stop`);
                return stop.safe
                    ? 'The broker can be stopped now: every partition keeps its quorum.'
                    : `The broker cannot be stopped yet: ${stop.in_the_way.join('; ')}`;
            },
            leaving: async () => {
                const { moves } = await call('POST', 'v1/moves', { body: { away_from: [broker.id], dry_run: true } });
                return `${plural(moves.length, 'replica')} would move.`;
            },
            active: async () => '',
        };
        asked[state]().then(
            (text) => tell({ text, error: null }),
            (error) => tell({ text: '', error }),
        );
    }, []);
    return html`<${Failure} error=${told.error} />${told.text && html`<p>${told.text}</p>`}`;
}

function Broker({ broker, cluster, samples, change }) {
    const last = samples.at(-1);
    // A core that is busy all the time is 1000 ms of a second.
    const cpu = rates(samples, 'cpu_ms').map(({ rate }) => rate / 10);
    const now = Math.round(cpu.at(-1) ?? 0);
    const facts = [
        ['HTTP', broker.http],
        ['Kafka', Object.values(broker.kafka).join(', ') || 'off'],
        ['Rack', broker.rack ?? 'none'],
        ['Version', broker.version ?? 'not reported yet'],
        ['Replicas', `${count(broker.replicas)}, leads ${count(last?.leading)}`],
        ['Memory', size(last?.memory_bytes)],
        ['Disk free', size(last?.disk_free_bytes)],
    ];
    const next = broker.state === 'active' ? ['draining', 'leaving'] : ['active'];
    return html`<section class="card" aria-label=${`Broker ${broker.id}`}>
        <div class="head"><h2>Broker ${broker.id}</h2>
            <${Pill} tone=${broker.alive ? 'good' : 'bad'}>${broker.alive ? 'reachable' : 'unreachable'}</${Pill}>
            ${broker.state !== 'active' && html`<${Pill} tone="warn">${broker.state}</${Pill}>`}
            ${broker.id === cluster.controller && html`<${Pill}>controller</${Pill}>`}
            ${broker.id === cluster.node && html`<${Pill}>serves this page</${Pill}>`}</div>
        <dl class="pairs">${facts.map(([name, value]) => html`<dt>${name}</dt><dd>${value}</dd>`)}</dl>
        <div><span class="faint">CPU</span> ${now} % of a core</div>
        <${Chart} values=${cpu} label=${`CPU usage in the last ten minutes: now ${now} % of a core`} />
        ${mayWrite && html`<div class="bar">${next.map((state) => html`<button onClick=${() => change({ broker, state })}>${CHANGES[/** @type {keyof typeof CHANGES} */ (state)][0]} …</button>`)}</div>`}
    </section>`;
}

export default function Brokers({ cluster }) {
    const activity = useLive('v1/activity', 5000);
    const settings = useLive('v1/cluster/config', 30_000);
    const [wanted, want] = useState(/** @type {{ broker: any, state: keyof typeof CHANGES } | null} */ (null));
    if (!cluster) return html`<${Empty}>Loading …</${Empty}>`;
    const samples = (/** @type {number} */ id) =>
        activity.data?.nodes.find((/** @type {any} */ node) => node.node === id)?.samples ?? [];
    const run = async () => {
        if (wanted) await call('PATCH', `v1/brokers/${wanted.broker.id}`, { body: { state: wanted.state } });
    };
    const isFinal = wanted?.state === 'leaving';
    return html`
        <div class="head"><h1>Brokers</h1><${Pill}>feature level ${cluster.feature_level}</${Pill}><span class="faint">cluster ${cluster.cluster_id}</span></div>
        <${Failure} error=${activity.error} />
        <div class="cards" style=${{ gridTemplateColumns: 'repeat(auto-fill, minmax(min(100%, 340px), 1fr))' }}>
            ${cluster.brokers.map((/** @type {any} */ broker) => html`<${Broker} key=${broker.id} broker=${broker} cluster=${cluster} samples=${samples(broker.id)} change=${want} />`)}
        </div>
        ${
            settings.data &&
            html`<section class="fields"><h2>Dynamic cluster settings</h2>
            <${SettingsTable} settings=${settings.data.config} url="v1/cluster/config" changed=${settings.reload} /></section>`
        }
        ${
            wanted &&
            html`<${Action} title=${`${CHANGES[wanted.state][0]}: broker ${wanted.broker.id}`} action=${CHANGES[wanted.state][0]} danger=${isFinal}
            name=${isFinal ? `broker ${wanted.broker.id}` : undefined} run=${run} close=${() => want(null)}>
            <p>${CHANGES[wanted.state][1]}</p><${Effects} broker=${wanted.broker} state=${wanted.state} /></${Action}>`
        }`;
}
