// @ts-check
/** The subjects of the schema registry, and a schema by its id. */

import { get, mayWrite, path } from '../api.js';
import { count } from '../format.js';
import { html, useEffect, useMemo, useState } from '../html.js';
import { useLive } from '../live.js';
import { Empty, Failure, Filter } from '../parts.js';
import { usePermissions } from '../permissions.js';
import { change } from '../route.js';
import { Table } from '../table.js';
import { visible } from '../value.js';
import { SchemaEditor } from './schema-editor.js';
import { SchemaText, SubjectLink, typeName, VERSION_COLUMNS } from './schema-text.js';
import Subject from './subject.js';

const REFRESH_MS = 30_000;
/** The number of subjects on a page. Each costs one request, or two if it is deleted. */
const PAGE_SUBJECTS = 15;
/** How long a page must stay the same before its details are read, so that typing a filter sends no requests. */
const SETTLE_MS = 150;
/** The maximum number of versions that are listed for an id. */
const USES_MAX = 100;

/** @param {string} subject @param {boolean} isDeleted @param {AbortSignal} signal @returns {Promise<any>} */
async function latestVersion(subject, isDeleted, signal) {
    const versions = `subjects/${path(subject)}/versions`;
    if (!isDeleted) return get(`${versions}/latest`, signal);
    // `latest` never names a deleted version.
    const numbers = await get(`${versions}?deleted=true`, signal);
    return get(`${versions}/${numbers.at(-1)}?deleted=true`, signal);
}

/** Reads the latest version of each subject. A subject whose request fails has none.
 * @param {string[]} subjects @param {boolean} areDeleted @returns {Map<string, any>} */
function useLatestVersions(subjects, areDeleted) {
    const [versions, setVersions] = useState(new Map());
    useEffect(() => {
        const ended = new AbortController();
        const read = (/** @type {string} */ subject) => latestVersion(subject, areDeleted, ended.signal).catch(() => null);
        const timer = setTimeout(async () => {
            const found = await Promise.all(subjects.map(read));
            if (!ended.signal.aborted) setVersions(new Map(subjects.map((subject, index) => [subject, found[index]])));
        }, SETTLE_MS);
        return () => {
            clearTimeout(timer);
            ended.abort();
        };
    }, [subjects, areDeleted]);
    return versions;
}

/** @param {{ subjects: string[], requested: number, areDeleted: boolean }} props */
function SubjectPage({ subjects, requested, areDeleted }) {
    const pages = Math.ceil(subjects.length / PAGE_SUBJECTS);
    const page = Math.min(Math.max(1, requested), pages);
    const rows = useMemo(() => subjects.slice((page - 1) * PAGE_SUBJECTS, page * PAGE_SUBJECTS), [subjects, page]);
    const latest = useLatestVersions(rows, areDeleted);
    const detail = (/** @type {(version: any) => unknown} */ of) => (/** @type {string} */ subject) =>
        latest.get(subject) ? of(latest.get(subject)) : '–';
    const columns = [
        { name: 'Subject', kind: 'wide', of: (subject) => html`<${SubjectLink} subject=${subject} />` },
        { name: 'Type', kind: 'optional', of: detail(typeName) },
        { name: 'Latest version', number: true, of: detail((it) => it.version) },
        { name: 'Schema id', kind: 'optional', number: true, of: detail((it) => it.id) },
    ];
    return html`<${Table} label="Subjects" columns=${columns} rows=${rows} keyOf=${(subject) => subject} />
        ${
            pages > 1 &&
            html`<div class="tools">
                <button disabled=${page === 1} onClick=${() => change({ page: page - 1 })}>Previous</button>
                <button disabled=${page === pages} onClick=${() => change({ page: page + 1 })}>Next</button>
                <span class="faint">Page ${count(page)} of ${count(pages)}</span></div>`
        }`;
}

/** The registry filters only by prefix, so the page reads all names and filters them itself.
 * @param {{ query: URLSearchParams }} props */
function Subjects({ query }) {
    const filter = query.get('filter') ?? '';
    const areDeleted = query.has('deleted');
    const all = useLive(`subjects?deletedOnly=${areDeleted}`, REFRESH_MS);
    const subjects = useMemo(() => (all.data ?? []).filter((it) => it.toLowerCase().includes(filter.trim().toLowerCase())), [all.data, filter]);
    const may = usePermissions();
    const [isAdding, setAdding] = useState(false);
    const none = areDeleted
        ? 'There are no deleted subjects to show.'
        : html`There are no subjects to show. A serializer adds one, and so does <code>ottla schema register</code>.`;
    return html`
        <div class="head"><h1>Schemas</h1><span class="faint">${all.data && count(subjects.length)}</span>
            <div class="end">
                <label class="check"><input type="checkbox" checked=${areDeleted}
                    onChange=${() => change({ deleted: areDeleted ? null : 'true', page: null })} />Only deleted</label>
                <${Filter} label="Filter subjects" value=${filter} set=${(value) => change({ filter: value, page: null })} />
                ${mayWrite && may.anyTopic('write') && html`<button class="main" onClick=${() => setAdding(true)}>New subject</button>`}</div></div>
        ${isAdding && html`<${SchemaEditor} close=${() => setAdding(false)} changed=${all.reload} />`}
        ${all.data && html`<${Failure} error=${all.error} />`}
        ${
            subjects.length === 0
                ? html`<${Empty} live=${all}>${filter === '' ? none : `No subject has ${filter} in its name.`}</${Empty}>`
                : html`<${SubjectPage} subjects=${subjects} requested=${Math.trunc(Number(query.get('page'))) || 1} areDeleted=${areDeleted} />`
        }`;
}

/** @param {{ id: string }} props `id` is a number or a GUID. */
function SchemaById({ id }) {
    const isNumber = /^\d+$/.test(id);
    const schema = useLive(path('schemas', isNumber ? 'ids' : 'guids', id), REFRESH_MS);
    const uses = useLive(isNumber && schema.data ? `schemas/ids/${id}/versions?deleted=true&limit=${USES_MAX}` : null, REFRESH_MS).data;
    const isMissing = /** @type {{ status?: number } | null} */ (schema.error)?.status === 404;
    const head = html`<div class="head"><a href="#/schemas">Schemas</a><span aria-hidden="true">/</span><h1>Schema ${visible(id)}</h1></div>`;
    if (isMissing) return html`${head}<${Empty}>The built-in registry has no such schema. It may be in an external registry, or deleted permanently.</${Empty}>`;
    if (!schema.data) return html`${head}<${Empty} live=${schema} />`;
    return html`${head}<${SchemaText} title="Definition" schema=${schema.data} />
        ${uses && html`<h2>Used by</h2><${Table} label="Versions with this schema" columns=${VERSION_COLUMNS} rows=${uses} keyOf=${(it) => `${it.version} ${it.subject}`} />`}
        ${uses?.length === USES_MAX && html`<p class="faint">Only the first ${USES_MAX} versions are listed.</p>`}`;
}

export default function Page({ route: { parts, query } }) {
    if (parts[1] !== undefined) return html`<${Subject} key=${parts[1]} subject=${parts[1]} query=${query} />`;
    return query.get('id') ? html`<${SchemaById} id=${query.get('id')} />` : html`<${Subjects} query=${query} />`;
}
