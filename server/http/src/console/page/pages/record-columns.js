// @ts-check
/** The columns of the record list that show fields of JSON values. They are kept in the address. */

import { fieldText, suggestPaths } from '../fields.js';
import { html, useMemo, useState } from '../html.js';
import { Field } from '../parts.js';
import { change } from '../route.js';
import { Preview, visible } from '../value.js';

/** @typedef {import('./record-list.js').Record} Record */

const COLUMNS_MAX = 12;
const SUGGESTIONS_MAX = 16;
/** The number of characters in a cell's tooltip. */
const TOOLTIP_MAX = 1000;

/** @param {URLSearchParams} query @returns {string[]} */
export function columnsOf(query) {
    const paths = (query.get('columns') ?? '').split(',').filter((path) => path !== '');
    return [...new Set(paths.map((path) => path.replace(/%2C|%25/g, decodeURIComponent)))].slice(0, COLUMNS_MAX);
}

/** @param {string[]} paths */
const setColumns = (paths) => change({ columns: paths.map((path) => path.replace(/[,%]/g, encodeURIComponent)).join(',') });

/** @param {{ record: Record, path: string }} props */
export function FieldCell({ record, path }) {
    const text = useMemo(() => fieldText(record, path), [record, path]);
    // A number with digits cut off would pass for another one.
    const kind = /^-?[\d.]{1,80}(e[+-]?\d+)?$/i.test(text ?? '') ? 'field whole' : 'field';
    return html`<td class=${kind} data-path=${visible(path)} title=${text && visible(text.slice(0, TOOLTIP_MAX))}>
        ${text === undefined ? html`<span class="none">missing</span>` : html`<${Preview} text=${text} />`}</td>`;
}

/** @param {{ columns: string[], records: Record[] }} props */
function AddColumn({ columns, records }) {
    const [draft, setDraft] = useState('');
    const paths = useMemo(() => suggestPaths(records), [records]);
    if (columns.length >= COLUMNS_MAX) return html`<p class="faint">The list has the maximum of ${COLUMNS_MAX} field columns.</p>`;
    const typed = draft.trim();
    const offered = paths.filter((path) => !columns.includes(path) && path.toLowerCase().includes(typed.toLowerCase()));
    const add = (/** @type {string} */ path) => {
        setColumns([...new Set([...columns, path])]);
        setDraft('');
    };
    const submit = (/** @type {Event} */ event) => {
        event.preventDefault();
        add(typed);
    };
    return html`<form class="bar" onSubmit=${submit}>
            <${Field} label="JSON field" placeholder="customer.id" value=${draft} set=${setDraft} autocomplete="off" />
            <button disabled=${typed === ''}>Add</button>
        </form>
        <div class="tools" role="group" aria-label="Suggested fields">
            ${offered.slice(0, SUGGESTIONS_MAX).map((path) => html`<button key=${path} class="chip" onClick=${() => add(path)}>${visible(path)}</button>`)}
            ${offered.length > SUGGESTIONS_MAX && html`<span class="faint">Type to find ${offered.length - SUGGESTIONS_MAX} more.</span>`}
            ${paths.length === 0 && html`<span class="faint">No JSON fields were found in the listed records.</span>`}
        </div>`;
}

/** @param {{ columns: string[], records: Record[] }} props */
export function ColumnChooser({ columns, records }) {
    const [isOpen, setOpen] = useState(false);
    const chip = (/** @type {string} */ path) =>
        html`<button key=${path} class="chip chosen" aria-label=${`Remove column ${path}`} onClick=${() => setColumns(columns.filter((it) => it !== path))}>${visible(path)} ×</button>`;
    return html`<div class="tools"><button aria-expanded=${isOpen} onClick=${() => setOpen(!isOpen)}>Columns</button>${columns.map(chip)}</div>
        ${isOpen && html`<${AddColumn} columns=${columns} records=${records} />`}`;
}
