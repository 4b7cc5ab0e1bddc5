// @ts-check
/** One subject of the schema registry: its settings, its versions, and the difference between two of them. */

import { path } from '../api.js';
import { plural } from '../format.js';
import { html } from '../html.js';
import { useLive } from '../live.js';
import { Empty, Failure, Field, Pill } from '../parts.js';
import { change, href } from '../route.js';
import { visible } from '../value.js';
import { SchemaDifference, SchemaText } from './schema-text.js';

const REFRESH_MS = 10_000;
/** A version changes only if it is deleted permanently and its number is used again. */
const VERSION_REFRESH_MS = 60_000;

/** @param {string} subject @param {string} version is empty for no version. */
const useVersion = (subject, version) =>
    useLive(version === '' ? null : `${path('subjects', subject, 'versions', version)}?deleted=true`, VERSION_REFRESH_MS);

/** @param {{ subject: string, all: number[], deleted: Set<number>, query: URLSearchParams }} props */
function Versions({ subject, all, deleted, query }) {
    const latest = all.findLast((number) => !deleted.has(number));
    const version = query.get('version') || String(latest ?? all.at(-1));
    const compared = query.get('compare') ?? '';
    const shown = useVersion(subject, version);
    const other = useVersion(subject, compared);
    const label = (/** @type {number} */ number) => `${number}${number === latest ? ' (latest)' : ''}${deleted.has(number) ? ' (deleted)' : ''}`;
    const options = Object.fromEntries(all.map((number) => [number, label(number)]));
    const content = () => {
        if (!shown.data) return html`<${Empty} live=${shown} />`;
        if (other.data) return html`<${SchemaDifference} before=${other.data} after=${shown.data} />`;
        if (compared !== '') return html`<${Empty} live=${other} />`;
        return html`<${SchemaText} title=${`Version ${shown.data.version}`} schema=${shown.data}>
            <a class="pill" href=${href(['schemas'], { id: shown.data.id })}>schema ${shown.data.id}</a>
            ${deleted.has(shown.data.version) && html`<${Pill} tone="warn">deleted</${Pill}>`}
        </${SchemaText}>`;
    };
    return html`<div class="bar">
            <${Field} label="Version" value=${version} options=${options} set=${(value) => change({ version: value })} />
            ${
                all.length > 1 &&
                html`<${Field} label="Compare with" value=${compared} options=${{ '': 'Nothing', ...options }} set=${(value) => change({ version, compare: value })} />`
            }
        </div>
        ${content()}`;
}

/** @param {{ subject: string, query: URLSearchParams }} props */
export default function Subject({ subject, query }) {
    const all = useLive(`subjects/${path(subject)}/versions?deleted=true`, REFRESH_MS);
    const deleted = useLive(`subjects/${path(subject)}/versions?deletedOnly=true`, REFRESH_MS);
    const level = useLive(`config/${path(subject)}?defaultToGlobal=true`, REFRESH_MS).data?.compatibilityLevel;
    const mode = useLive(`mode/${path(subject)}?defaultToGlobal=true`, REFRESH_MS).data?.mode;
    return html`
        <div class="head"><a href="#/schemas">Schemas</a><span aria-hidden="true">/</span><h1><bdi>${visible(subject)}</bdi></h1>
            ${all.data && html`<${Pill}>${plural(all.data.length, 'version')}</${Pill}>`}
            ${all.data && level && html`<${Pill}>compatibility ${level}</${Pill}>`}
            ${all.data && mode && html`<${Pill} tone=${mode === 'READWRITE' ? 'faint' : 'warn'}>mode ${mode}</${Pill}>`}</div>
        ${
            all.data && deleted.data
                ? html`<${Failure} error=${all.error} /><${Versions} subject=${subject} all=${all.data} deleted=${new Set(deleted.data)} query=${query} />`
                : html`<${Empty} live=${all.data ? deleted : all} />`
        }`;
}
