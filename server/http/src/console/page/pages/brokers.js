// @ts-check
/** The brokers: how busy each is, and taking one out or back in. */

import { partitionsOn, rates, samplesByBroker } from '../activity.js';
import { call, get, mayWrite } from '../api.js';
import { Chart } from '../chart.js';
import { count, plural, short, size } from '../format.js';
import { BrokerHealth } from '../health.js';
import { html, useEffect, useState } from '../html.js';
import { useLive } from '../live.js';
import { Action, Empty, Failure, Pill } from '../parts.js';
import { SettingsTable } from './settings.js';
import { WhatIf } from './what-if.js';

/** The maximum number of partitions that a dialog names. */
const NAMED_MAX = 10;
/** The pause between two verdicts of an open dialog. */
const VERDICT_MS = 2000;

/** What can be done with a broker: the state that it gets, and what that means. */
const CHANGES = {
    draining: ['Drain', 'For maintenance: the broker hands off leadership where possible and gets no new replicas. Its replicas stay.'],
    active: ['Reactivate', 'The broker leads partitions and receives new replicas again. Moves that have started continue.'],
    leaving: [
        'Decommission',
        'The replicas move to other brokers, then the broker leaves the cluster permanently. The Moves page shows the progress.',
    ],
};

/** @typedef {{ isSafe: boolean, text: string }} Verdict */

/** What a broker that leaves would set in motion, or what is in the way of stopping one.
 * @param {number} id @param {keyof typeof CHANGES} state @returns {Promise<Verdict>} */
async function verdictOn(id, state) {
    if (state === 'active') return { isSafe: true, text: '' };
    if (state === 'leaving') {
        const { moves } = await call('POST', 'v1/moves', { body: { away_from: [id], dry_run: true } });
        return { isSafe: true, text: `${plural(moves.length, 'replica')} would move.` };
    }
    const stop = await get(`v1/brokers/${id}/safe-to-stop`);
    let text = stop.safe
        ? 'The broker can be stopped now: every replicated partition keeps its quorum.'
        : `The broker cannot be stopped yet: ${(stop.reasons ?? stop.in_the_way).join('; ')}.`;
    if (stop.unavailable?.length) {
        const names = stop.unavailable.slice(0, NAMED_MAX).join(', ') + (stop.unavailable.length > NAMED_MAX ? ' and more' : '');
        text += ` While it is stopped, ${plural(stop.unavailable.length, 'partition')} without another replica will be unavailable: ${names}.`;
    }
    return { isSafe: stop.safe, text };
}

/** @param {{ id: number, state: keyof typeof CHANGES, close: () => void }} props */
function StateChange({ id, state, close }) {
    const [verdict, setVerdict] = useState(/** @type {Verdict | null} */ (null));
    const renew = async () => {
        const next = await verdictOn(id, state).catch((error) => ({ isSafe: false, text: error.message }));
        setVerdict(next);
        return next;
    };
    useEffect(() => {
        const timer = setTimeout(renew, verdict === null ? 0 : VERDICT_MS);
        return () => clearTimeout(timer);
    }, [verdict]);
    const run = async () => {
        if (verdict?.isSafe && !(await renew()).isSafe) throw new Error('Nothing was changed, because the verdict above is new.');
        await call('PATCH', `v1/brokers/${id}`, { body: { state } });
    };
    const [action, meaning] = CHANGES[state];
    const isFinal = state === 'leaving';
    return html`<${Action} title=${`${action}: broker ${id}`} action=${action} danger=${isFinal} name=${isFinal ? `broker ${id}` : undefined}
        run=${run} close=${close} disabled=${verdict === null}>
        <p>${meaning}</p>${verdict?.text && html`<p class=${verdict.isSafe ? '' : 'notice bad'} role="status">${verdict.text}</p>`}</${Action}>`;
}

function Broker({ broker, cluster, activity, may, change }) {
    const samples = (activity && samplesByBroker(activity).get(broker.id)) ?? [];
    const last = broker.alive ? samples.at(-1) : undefined;
    const { leading, replicas } = partitionsOn(activity, broker.id);
    // A core that is busy all the time is 1000 ms of a second.
    const cpu = rates(samples, 'cpu_ms').map(({ at, rate }) => ({ at, value: rate / 10 }));
    const now = last && cpu.at(-1)?.value;
    const load = [
        ['Partitions', replicas === undefined ? '–' : `${count(replicas)}, leader of ${count(leading)}`],
        ['Memory', size(last?.memory_bytes)],
        ['Disk free', size(last?.disk_free_bytes)],
        ['CPU', now === undefined ? '–' : `${Math.round(now)} % of a core`],
    ];
    const facts = [
        ['HTTP', broker.http],
        ['Kafka', Object.values(broker.kafka).join(', ') || 'off'],
        ['Rack', broker.rack ?? 'none'],
        ['Version', broker.version ?? 'not reported yet'],
        ...(may.cluster('describe') ? load : []),
    ];
    const next = broker.state === 'active' ? ['draining', 'leaving'] : ['active'];
    return html`<section class="card" aria-label=${`Broker ${broker.id}`}>
        <div class="head"><h2>Broker ${broker.id}</h2>
            <${BrokerHealth} broker=${broker} activity=${activity} />
            ${broker.state !== 'active' && html`<${Pill} tone="warn">${broker.state}</${Pill}>`}
            ${broker.id === cluster.controller && html`<${Pill}>controller</${Pill}>`}
            ${broker.id === cluster.node && html`<${Pill}>serves this page</${Pill}>`}</div>
        <dl class="pairs">${facts.map(([name, value]) => html`<dt>${name}</dt><dd>${value}</dd>`)}</dl>
        ${samples.length > 0 && html`<${Chart} points=${cpu} format=${(value) => `${short(value)} %`} label="CPU usage" />`}
        ${mayWrite && may.cluster('alter') && html`<div class="bar">${next.map((state) => html`<button onClick=${() => change({ broker, state })}>${CHANGES[/** @type {keyof typeof CHANGES} */ (state)][0]} …</button>`)}</div>`}
    </section>`;
}

export default function Brokers({ cluster, may }) {
    const activity = useLive(may.cluster('describe') ? 'v1/activity' : null, 5000);
    const settings = useLive(may.cluster('describe-configs') ? 'v1/cluster/config' : null, 30_000);
    const [wanted, want] = useState(/** @type {{ broker: any, state: keyof typeof CHANGES } | null} */ (null));
    if (!cluster) return html`<${Empty}>Loading …</${Empty}>`;
    return html`
        <div class="head"><h1>Brokers</h1><${Pill}>feature level ${cluster.feature_level}</${Pill}><span class="faint">cluster ${cluster.cluster_id}</span></div>
        <${Failure} error=${activity.error} />
        <div class="cards" style=${{ gridTemplateColumns: 'repeat(auto-fill, minmax(min(100%, 340px), 1fr))' }}>
            ${cluster.brokers.map((/** @type {any} */ broker) => html`<${Broker} key=${broker.id} broker=${broker} cluster=${cluster} activity=${activity.data} may=${may} change=${want} />`)}
        </div>
        ${may.cluster('describe') && html`<${WhatIf} brokers=${cluster.brokers} />`}
        ${
            settings.data &&
            html`<section class="fields"><h2>Dynamic cluster settings</h2>
            <${SettingsTable} settings=${settings.data.config} url="v1/cluster/config" mayAlter=${may.cluster('alter-configs')} changed=${settings.reload} /></section>`
        }
        ${wanted && html`<${StateChange} id=${wanted.broker.id} state=${wanted.state} close=${() => want(null)} />`}`;
}
