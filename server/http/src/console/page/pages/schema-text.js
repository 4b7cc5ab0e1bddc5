// @ts-check
/** The text and the references of a schema, and the difference between two schemas. */

import { aroundChanges, diffLines, line } from '../diff.js';
import { CopyButton } from '../export.js';
import { count, plural } from '../format.js';
import { html, useMemo, useState } from '../html.js';
import { stringify, structure } from '../json.js';
import { Pill } from '../parts.js';
import { href } from '../route.js';
import { Table } from '../table.js';
import { FORMAT_NAMES, visible } from '../value.js';

/** The number of lines that are drawn at first, and added on each request for more. */
const LINES_STEP = 2000;
/** The number of unchanged lines on each side of a change. */
const CONTEXT_LINES = 8;

/** @typedef {{ name: string, subject: string, version: number }} Reference
 * @typedef {{ schema: string, schemaType?: string, references?: Reference[], metadata?: unknown, version?: number }} Schema */

/** @param {Schema} schema */
export const typeName = ({ schemaType = 'AVRO' }) => FORMAT_NAMES[schemaType.toLowerCase()];

/** @param {{ subject: string, version?: number }} props */
export const SubjectLink = ({ subject, version }) => html`<a href=${href(['schemas', subject], { version })}><bdi>${visible(subject)}</bdi></a>`;

/** The columns of a table whose rows name versions. */
export const VERSION_COLUMNS = [
    { name: 'Subject', kind: 'wide', of: (it) => html`<${SubjectLink} subject=${it.subject} version=${it.version} />` },
    { name: 'Version', number: true, of: (it) => it.version },
];

/** Returns the lines of a schema. JSON is indented, because the registry stores it on one line.
 * @param {Schema} schema */
function textLines({ schema }) {
    const json = structure(schema);
    return (json === undefined ? schema : stringify(json, 2)).trimEnd().split(/\r?\n/);
}

/** Returns everything in which two versions can differ.
 * @param {Schema} schema */
const comparedLines = (schema) => [
    `Type: ${typeName(schema)}`,
    ...(schema.references ?? []).map((it) => `Reference: ${it.name} = ${it.subject}, version ${it.version}`),
    ...(schema.metadata ? [`Metadata: ${stringify(schema.metadata)}`] : []),
    '',
    ...textLines(schema),
];

/** @param {{ lines: import('../diff.js').Line[] }} props */
function Lines({ lines }) {
    const [shown, setShown] = useState(LINES_STEP);
    const rows = lines.slice(0, shown).map(({ kind, text }) => {
        if (kind === 'added') return html`<ins>${visible(text)}</ins>`;
        if (kind === 'removed') return html`<del>${visible(text)}</del>`;
        return html`<span class=${kind === 'skipped' ? 'faint' : undefined}>${visible(text)}</span>`;
    });
    return html`<pre class="source">${rows}</pre>
        ${
            lines.length > shown &&
            html`<p class="faint">The first ${count(shown)} of ${plural(lines.length, 'line')}. <button class="plain" onClick=${() => setShown(shown + LINES_STEP)}>Show more</button></p>`
        }`;
}

/** @param {{ title: string, schema: Schema, children?: import('../parts.js').Child }} props */
export function SchemaText({ title, schema, children }) {
    const lines = useMemo(() => textLines(schema).map((text) => line('same', text)), [schema.schema]);
    const columns = [{ name: 'Name', of: (it) => html`<bdi class="mono">${visible(it.name)}</bdi>` }, ...VERSION_COLUMNS];
    return html`<section class="card">
            <div class="tools"><h2>${title}</h2><${Pill}>${typeName(schema)}</${Pill}>${children}
                <div class="end"><${CopyButton} label="Copy schema" text=${() => schema.schema} /></div></div>
            <${Lines} lines=${lines} />
        </section>
        ${schema.references && html`<h2>References</h2><${Table} label="References" columns=${columns} rows=${schema.references} keyOf=${(it) => stringify(it)} />`}`;
}

/** @param {{ before: Schema, after: Schema }} props */
export function SchemaDifference({ before, after }) {
    const lines = useMemo(() => aroundChanges(diffLines(comparedLines(before), comparedLines(after)), CONTEXT_LINES), [before, after]);
    const [added, removed] = ['added', 'removed'].map((kind) => lines.filter((it) => it.kind === kind).length);
    return html`<section class="card">
        <div class="tools"><h2>From version ${before.version} to version ${after.version}</h2>
            <span class="faint">${plural(added, 'line')} added, ${count(removed)} removed</span></div>
        ${added + removed === 0 ? html`<p>The versions are the same.</p>` : html`<${Lines} lines=${lines} />`}
    </section>`;
}
