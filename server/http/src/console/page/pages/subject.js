// @ts-check
/** One subject of the schema registry: its settings, its versions, and the difference between two of them. */

import { mayWrite, path } from '../api.js';
import { plural } from '../format.js';
import { html, useState } from '../html.js';
import { useLive } from '../live.js';
import { Empty, Failure, Field, Pill } from '../parts.js';
import { change, go, href } from '../route.js';
import { useSubjectPermissions } from '../subjects.js';
import { visible } from '../value.js';
import { SchemaEditor } from './schema-editor.js';
import { SchemaDifference, SchemaText } from './schema-text.js';
import { DeleteSchema, SetCompatibility } from './subject-changes.js';

/** @typedef {import('../permissions.js').Check} Check
 * @typedef {{ kind: 'edit', start: import('./schema-text.js').Schema } | { kind: 'level' }
 *     | { kind: 'delete', version?: number, isPermanent: boolean }} Shown The open dialog. */

const REFRESH_MS = 10_000;
/** A version changes only if it is deleted permanently and its number is used again. */
const VERSION_REFRESH_MS = 60_000;

/** @param {string} subject @param {string} version is empty for no version. */
const useVersion = (subject, version) =>
    useLive(version === '' ? null : `${path('subjects', subject, 'versions', version)}?deleted=true`, VERSION_REFRESH_MS);

/** @param {{ subject: string, all: number[], deleted: Set<number>, query: URLSearchParams, may: Check,
 *     show: (dialog: Shown) => void }} props */
function Versions({ subject, all, deleted, query, may, show }) {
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
    const actions = (/** @type {import('./schema-text.js').Schema & { version: number }} */ of) => {
        const isPermanent = deleted.has(of.version);
        const remove = () => show({ kind: 'delete', version: of.version, isPermanent });
        return html`
            ${may('describe') && html`<button onClick=${() => show({ kind: 'edit', start: of })}>${may('write') ? 'New version' : 'Check a schema'} …</button>`}
            ${may('alter') && html`<button class="danger" onClick=${remove}>Delete version ${of.version}${isPermanent && ' permanently'} …</button>`}`;
    };
    return html`<div class="bar">
            <${Field} label="Version" value=${version} options=${options} set=${(value) => change({ version: value })} />
            ${
                all.length > 1 &&
                html`<${Field} label="Compare with" value=${compared} options=${{ '': 'Nothing', ...options }} set=${(value) => change({ version, compare: value })} />`
            }
            ${shown.data && actions(shown.data)}
        </div>
        ${content()}`;
}

/** @param {{ subject: string, query: URLSearchParams }} props */
export default function Subject({ subject, query }) {
    const all = useLive(`subjects/${path(subject)}/versions?deleted=true`, REFRESH_MS);
    const deleted = useLive(`subjects/${path(subject)}/versions?deletedOnly=true`, REFRESH_MS);
    const config = useLive(`config/${path(subject)}?defaultToGlobal=true`, REFRESH_MS);
    const level = config.data?.compatibilityLevel;
    const mode = useLive(`mode/${path(subject)}?defaultToGlobal=true`, REFRESH_MS).data?.mode;
    const permissions = useSubjectPermissions(subject);
    const may = (/** @type {string} */ operation) => mayWrite && permissions.topic(operation);
    const [shown, show] = useState(/** @type {Shown | null} */ (null));
    const close = () => show(null);
    const reload = () => [all, deleted, config].forEach((live) => live.reload());
    const isLoaded = all.data !== null && deleted.data !== null;
    const isDeleted = isLoaded && all.data.length === deleted.data.length;
    const afterDeletion = (/** @type {{ version?: number, isPermanent: boolean }} */ { version, isPermanent }) => {
        if (version === undefined || (isPermanent && all.data.length === 1)) return go('#/schemas');
        // A soft-deleted version stays on the page, with its label.
        change(isPermanent ? { version: all.data.findLast((/** @type {number} */ it) => it !== version), compare: null } : { version });
        reload();
    };
    return html`
        <div class="head"><a href="#/schemas">Schemas</a><span aria-hidden="true">/</span><h1><bdi>${visible(subject)}</bdi></h1>
            ${all.data && html`<${Pill}>${plural(all.data.length, 'version')}</${Pill}>`}
            ${all.data && level && html`<${Pill}>compatibility ${level}</${Pill}>`}
            ${all.data && mode && html`<${Pill} tone=${mode === 'READWRITE' ? 'faint' : 'warn'}>mode ${mode}</${Pill}>`}
            ${
                isLoaded &&
                may('alter') &&
                html`<div class="end"><button disabled=${!level} onClick=${() => show({ kind: 'level' })}>Compatibility …</button>
                    <button class="danger" onClick=${() => show({ kind: 'delete', isPermanent: isDeleted })}>Delete subject${isDeleted && ' permanently'} …</button></div>`
            }</div>
        ${
            isLoaded
                ? html`<${Failure} error=${all.error} /><${Versions} subject=${subject} all=${all.data} deleted=${new Set(deleted.data)} query=${query} may=${may} show=${show} />`
                : html`<${Empty} live=${all.data ? deleted : all} />`
        }
        ${shown?.kind === 'edit' && html`<${SchemaEditor} subject=${subject} start=${shown.start} close=${close} changed=${reload} />`}
        ${shown?.kind === 'level' && html`<${SetCompatibility} subject=${subject} level=${level} close=${close} changed=${reload} />`}
        ${
            shown?.kind === 'delete' &&
            html`<${DeleteSchema} subject=${subject} version=${shown.version} isPermanent=${shown.isPermanent} close=${close} deleted=${() => afterDeletion(shown)} />`
        }`;
}
