// @ts-check
/** Settings of a topic, or of all brokers, each with what it does. */

import { call, mayWrite, path } from '../api.js';
import { size, span } from '../format.js';
import { html, useState } from '../html.js';
import { Action, Field } from '../parts.js';
import { useQueues } from '../queues.js';
import { Table } from '../table.js';
import { jobsAtRisk, RiskWarning } from './jobs-at-risk.js';
import { OrderWarning } from './topic-queues.js';

/** @typedef {{ name: string, value: string, default: string, is_default: boolean, documentation: string }} Setting */

/** @param {{ url: string, topic?: string, setting: Setting, close: () => void, changed: () => void }} props */
function Change({ url, topic, setting, close, changed }) {
    const [value, setValue] = useState(setting.value);
    const [warned, setWarned] = useState(/** @type {{ value: string, risk: import('./jobs-at-risk.js').Risk } | null} */ (null));
    // A confirmation holds only for the value that was counted.
    const risk = warned?.value === value ? warned.risk : null;
    const run = async () => {
        const body = { [setting.name]: value === setting.default ? null : value };
        const found = topic === undefined || risk ? null : await jobsAtRisk(topic, body);
        if (found) {
            setWarned({ value, risk: found });
            return '';
        }
        await call('PATCH', url, { body });
        changed();
    };
    const action = `${value === setting.default ? 'Reset' : 'Set'}${risk ? ' anyway' : ''}`;
    return html`<${Action} title=${setting.name} action=${action} danger=${risk !== null} name=${risk ? topic : undefined} run=${run} close=${close}>
        <p>${setting.documentation}</p>
        <${Field} label=${`Value (default: ${setting.default === '' ? 'none' : setting.default})`} value=${value} set=${setValue} autofocus autocomplete="off" />
        ${risk && html`<${RiskWarning} risk=${risk} />`}
    </${Action}>`;
}

function Size({ topic, close, changed }) {
    const [partitions, setPartitions] = useState(String(topic.partitions.length));
    const [replicas, setReplicas] = useState(String(topic.replication_factor));
    const queues = useQueues();
    const isGrowing = Number(partitions) > topic.partitions.length;
    const run = async () => {
        /** @type {Record<string, number>} */
        const body = {};
        if (Number(partitions) !== topic.partitions.length) body.partitions = Number(partitions);
        if (Number(replicas) !== topic.replication_factor) body.replication_factor = Number(replicas);
        if (Object.keys(body).length > 0) await call('PATCH', `v1/topics/${path(topic.name)}`, { body });
        changed();
    };
    return html`<${Action} title="Partitions and replicas" action="Change" run=${run} close=${close} disabled=${isGrowing && queues.isLoading}>
        <div class="row">
            <${Field} label="Partitions (can only increase)" type="number" min=${topic.partitions.length} max="4000" value=${partitions} set=${setPartitions} />
            <${Field} label="Replication factor" value=${replicas} set=${setReplicas} options=${{ 1: '1', 3: '3', 5: '5' }} />
        </div>
        <p class="faint">Adding partitions changes which partition a key maps to, so per-key order is not preserved across the change. The Moves page shows the progress of new replicas.</p>
        ${isGrowing && html`<${OrderWarning} topic=${topic.name} live=${queues} />`}
    </${Action}>`;
}

/** What a number of a setting means: a day is easier to read than its milliseconds.
 * @param {Setting} setting */
function meaning({ name, value }) {
    const number = Number(value);
    if (value === '' || !(number >= 1000) || number > Number.MAX_SAFE_INTEGER) return '';
    if (name.endsWith('ms')) return span(number / 1000);
    return name.includes('bytes') ? size(number) : '';
}

/** @param {{ settings: Setting[], url: string, topic?: string, mayAlter: boolean, changed: () => void }} props
 *     `url` takes the changes. `topic` is absent for the settings of the cluster. */
export function SettingsTable({ settings, url, topic, mayAlter, changed }) {
    const [shown, show] = useState(/** @type {Setting | null} */ (null));
    const value = (/** @type {Setting} */ it) =>
        html`<span class="mono">${it.value === '' ? html`<span class="none">empty</span>` : it.value}</span> <span class="faint">${meaning(it)}</span>${it.is_default ? '' : html` <span class="pill warn">set</span>`}`;
    const change = (/** @type {Setting} */ it) =>
        html`<button class="plain" aria-label=${`Change ${it.name}`} onClick=${() => show(it)}>Change</button>`;
    const columns = [
        { name: 'Setting', of: (it) => html`<span class="mono">${it.name}</span>`, sort: (it) => it.name },
        { name: 'Value', of: value, sort: (it) => it.value },
        { name: 'Description', kind: 'wide', of: (it) => it.documentation },
        ...(mayWrite && mayAlter ? [{ name: 'Actions', of: change }] : []),
    ];
    return html`<${Table} label="Settings" columns=${columns} rows=${settings} keyOf=${(it) => it.name} />
        ${shown && html`<${Change} url=${url} topic=${topic} setting=${shown} close=${() => show(null)} changed=${changed} />`}`;
}

export default function Settings({ topic, may, changed }) {
    const [isSize, setSize] = useState(false);
    return html`
        ${mayWrite && may.topic('alter') && html`<div class="bar"><button onClick=${() => setSize(true)}>Partitions and replicas …</button></div>`}
        ${
            topic.config.length === 0
                ? html`<p class="notice">The settings are hidden: they require DescribeConfigs on the topic.</p>`
                : html`<${SettingsTable} settings=${topic.config} url=${`v1/topics/${path(topic.name)}/config`} topic=${topic.name} mayAlter=${may.topic('alter-configs')} changed=${changed} />`
        }
        ${isSize && html`<${Size} topic=${topic} close=${() => setSize(false)} changed=${changed} />`}`;
}
