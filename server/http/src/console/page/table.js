// @ts-check
/** Tables: sorted by any column, and with thousands of rows, of which those are drawn that are seen. */

import { html, useEffect, useRef, useState } from './html.js';

/** Rows from which on only those in sight are drawn. */
const ALL_DRAWN_MAX = 150;
/** Rows drawn beyond each edge of what is in sight. */
const BEYOND = 20;
/** The height of a row that has not been drawn yet, in pixels. */
const ROW_HEIGHT = 34;

/** @template Row
 * @typedef {{ name: string, of: (row: Row) => any, sort?: (row: Row) => string | number | null, number?: boolean,
 *     kind?: string }} Column */

/** @template Row
 * @param {{ label: string, columns: Column<Row>[], rows: Row[], keyOf: (row: Row) => string | number,
 *     first?: [number, boolean], footer?: import('./renderer/template.js').Child }} props
 *     `first` is the column by which it is sorted at first, and whether downwards. */
export function Table({ label, columns, rows, keyOf, first = [0, false] }) {
    const [[by, isDown], setOrder] = useState(first);
    const box = useRef(/** @type {HTMLElement | null} */ (null));
    const [sight, setSight] = useState({ top: 0, height: 900 });
    // Rows whose text wraps are higher than others, so a spacer is as high as its rows were when they were last drawn.
    const measured = useRef(/** @type {Map<string | number, number>} */ (new Map()));
    const look = () => {
        const next = { top: box.current?.scrollTop ?? 0, height: box.current?.clientHeight ?? 0 };
        setSight((before) => (before.top === next.top && before.height === next.height ? before : next));
    };

    const column = columns[by] ?? columns[0];
    const sorted = column.sort ? [...rows].sort(order(column.sort, isDown)) : rows;
    const isWindowed = sorted.length > ALL_DRAWN_MAX;
    /** The top of each row, and the bottom of the last. */
    const tops = [0];
    for (const row of sorted) tops.push(tops[tops.length - 1] + (measured.current.get(keyOf(row)) ?? ROW_HEIGHT));
    const rowAt = (/** @type {number} */ y) => tops.findLastIndex((top) => top <= y);
    const from = isWindowed ? Math.max(0, rowAt(sight.top) - BEYOND) : 0;
    const to = isWindowed ? Math.min(sorted.length, rowAt(sight.top + sight.height) + BEYOND) : sorted.length;
    useEffect(() => {
        if (!isWindowed) return;
        if (measured.current.size > 2 * sorted.length) measured.current = new Map(sorted.map((row, at) => [keyOf(row), tops[at + 1] - tops[at]]));
        const drawn = box.current?.querySelectorAll('tbody tr:not(.spacer)');
        drawn?.forEach((row, at) => measured.current.set(keyOf(sorted[from + at]), row.getBoundingClientRect().height));
    });
    useEffect(look, [rows.length]);

    const spacer = (/** @type {number} */ height, /** @type {string} */ key) =>
        height > 0 && html`<tr class="spacer" key=${key} aria-hidden="true"><td colspan=${columns.length} style=${{ height: `${height}px` }}></td></tr>`;
    const heads = columns.map((each, index) => {
        const is = by === index && each.sort;
        const turn = () => setOrder([index, by === index ? !isDown : each.number === true]);
        const sort = is ? (isDown ? 'descending' : 'ascending') : undefined;
        return html`<th class=${`${each.number ? 'number' : ''} ${each.kind ?? ''}`} scope="col" aria-sort=${sort}>
            ${each.sort ? html`<button onClick=${turn}>${each.name}${is ? (isDown ? ' ↓' : ' ↑') : ''}</button>` : each.name}
        </th>`;
    });
    const body = sorted.slice(from, to).map(
        (row) => html`<tr key=${keyOf(row)}>
            ${columns.map((each) => html`<td class=${`${each.number ? 'number' : ''} ${each.kind ?? ''}`}>${cell(each, row)}</td>`)}
        </tr>`,
    );
    return html`<div class=${isWindowed ? 'table windowed' : 'table'} ref=${box} onScroll=${look} tabindex="0" role="region" aria-label=${label}>
        <table aria-rowcount=${sorted.length + 1}>
            <thead><tr>${heads}</tr></thead>
            <tbody>${spacer(tops[from], 'above')}${body}${spacer(tops[sorted.length] - tops[to], 'below')}</tbody>
        </table>
    </div>`;
}

/** Gives text that is cut off a tooltip.
 * @param {MouseEvent} event */
function showFullText(event) {
    const box = /** @type {HTMLElement} */ (event.currentTarget);
    box.title = box.scrollWidth > box.clientWidth ? box.innerText : '';
}

/** @template Row
 * @param {Column<Row>} column @param {Row} row */
function cell(column, row) {
    if (column.number || column.kind?.includes('wide')) return column.of(row);
    return html`<div class="cell" onMouseEnter=${showFullText}>${column.of(row)}</div>`;
}

/** @template Row
 * @param {(row: Row) => string | number | null} of @param {boolean} isDown */
function order(of, isDown) {
    const names = new Intl.Collator('en', { numeric: true });
    return (/** @type {Row} */ a, /** @type {Row} */ b) => {
        const [left, right] = [of(a), of(b)];
        // What is not known comes last, whichever way it is sorted.
        if (left === null || right === null) return Number(left === null) - Number(right === null);
        const rises =
            typeof left === 'number' && typeof right === 'number' ? left - right : names.compare(String(left), String(right));
        return isDown ? -rises : rises;
    };
}
