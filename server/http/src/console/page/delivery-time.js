// @ts-check
/** The header with which a record names its delivery time. */

import { span, time } from './format.js';

/** @typedef {import('./pages/record-list.js').Header} Header */

export const DELIVER_AT = 'ottla-deliver-at';

/** Returns the time that a header names, or null for another header, an invalid time, or 0, which stands for no time.
 * @param {Header | undefined} header @returns {number | null} */
export function deliveryTime(header) {
    if (header?.name !== DELIVER_AT || header.value === null || header.encoding === 'base64') return null;
    const text = header.value.trim();
    // `Date` also accepts forms that the server does not, and would read a time without a zone as local.
    const isDate = /^\d{4}-\d\d-\d\d([T ].+(Z|[+-]\d\d:\d\d))?$/i.test(text);
    const ms = new Date(/^\d+$/.test(text) ? Number(text) : isDate ? text : NaN).getTime();
    return ms > 0 ? ms : null;
}

/** Formats a delivery time as the local time and its distance from now.
 * @param {number} ms @returns {string} */
export function due(ms) {
    const seconds = (ms - Date.now()) / 1000;
    return `${time(ms).replace(/\.000$/, '')} (${seconds > 0 ? `in ${span(seconds)}` : `${span(-seconds)} ago`})`;
}
