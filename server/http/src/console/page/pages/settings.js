// @ts-check
/** Settings of a topic, or of all brokers, each with what it does. */

import { mayWrite, path } from '../api.js';
import { duration, size } from '../format.js';
import { html, useState } from '../html.js';
import { readCount, readDuration, readSize, tryRead } from '../input.js';
import { Field } from '../parts.js';
import { Table } from '../table.js';
import { Guarded } from './guard.js';

/** @typedef {{ name: string, value: string, default: string, is_default: boolean, documentation: string }} Setting */

/** Returns the kind of quantity that a setting's name implies, if any.
 * @param {string} name @returns {{ read: (text: string) => number, write: (value: number) => string } | undefined} */
function quantityOf(name) {
    if (/[.-]ms$/.test(name)) return { read: readDuration, write: duration };
    return name.includes('bytes') ? { read: readSize, write: size } : undefined;
}

/** Returns a value as the broker takes it. Plain integers stay text, because they can exceed 2^53.
 * @param {Setting} setting @param {string} text @returns {string} */
function readSetting(setting, text) {
    const quantity = quantityOf(setting.name);
    const isNumeric = quantity !== undefined || /^-?\d+$/.test(setting.default);
    if (!isNumeric || /^-?\d*$/.test(text.trim())) return text.trim();
    return String(tryRead(readCount, text).value ?? quantity?.read(text) ?? text.trim());
}

/** @param {{ url: string, topic?: string, setting: Setting, close: () => void, changed: () => void }} props */
function Change({ url, topic, setting, close, changed }) {
    const [typed, setTyped] = useState(setting.value);
    const { value = '', error } = tryRead((text) => readSetting(setting, text), typed);
    const isDefault = !error && value === setting.default;
    const body = { [setting.name]: isDefault ? null : value };
    const dialog = { title: setting.name, action: isDefault ? 'Reset' : 'Set', close };
    const fields = html`<p>${setting.documentation}</p>
        <${Field} label=${`Value (default: ${setting.default === '' ? 'none' : setting.default})`} value=${typed} set=${setTyped} autofocus autocomplete="off" />
        ${error ? html`<p class="bad">${error.message}</p>` : html`<p class="faint">${value === typed ? meaning({ ...setting, value }) : value}</p>`}`;
    return html`<${Guarded} ...${dialog} name=${topic ?? setting.name} method="PATCH" url=${url} body=${body} disabled=${error !== null} done=${changed}>${fields}</${Guarded}>`;
}

function Size({ topic, close, changed }) {
    // A field that the user leaves alone is not sent, even if the topic changes meanwhile.
    const [partitions, setPartitions] = useState(/** @type {string | null} */ (null));
    const [replicas, setReplicas] = useState(/** @type {string | null} */ (null));
    /** @type {Record<string, number>} */
    const body = {};
    if (partitions !== null && Number(partitions) !== topic.partitions.length) body.partitions = Number(partitions);
    if (replicas !== null && Number(replicas) !== topic.replication_factor) body.replication_factor = Number(replicas);
    return html`<${Guarded} title="Partitions and replicas" action="Change" name=${topic.name} method="PATCH" url=${`v1/topics/${path(topic.name)}`}
        body=${body} disabled=${Object.keys(body).length === 0} done=${changed} close=${close}>
        <div class="row">
            <${Field} label="Partitions (can only increase)" type="number" min=${topic.partitions.length} max="4000" value=${partitions ?? topic.partitions.length} set=${setPartitions} />
            <${Field} label="Replication factor" value=${replicas ?? topic.replication_factor} set=${setReplicas} options=${{ 1: '1', 3: '3', 5: '5' }} />
        </div>
        <p class="faint">The Moves page shows the progress of new replicas.</p>
    </${Guarded}>`;
}

/** What a number of a setting means: a day is easier to read than its milliseconds.
 * @param {Setting} setting */
function meaning({ name, value }) {
    const number = Number(value);
    if (value === '' || !(number >= 1000) || number > Number.MAX_SAFE_INTEGER) return '';
    return quantityOf(name)?.write(number) ?? '';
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
