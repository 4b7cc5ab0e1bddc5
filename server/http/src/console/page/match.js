// @ts-check
/** Shows where a record matches a search. The node decides whether it does. */

import { fieldText } from './fields.js';
import { html } from './html.js';
import { stringify } from './json.js';
import { isDecoded, toBytes, visible } from './value.js';

/** The number of characters that are shown before a match, and from a match on. */
const [BEFORE_MAX, REST_MAX] = [28, 300];

/** @typedef {{ before: string, match: string, after: string }} Excerpt
 * @typedef {{ [name: string]: string }} Conditions */

/** Folds case as the broker's `caseless.rs` does. No character becomes shorter.
 * @param {string} text @returns {string} */
const fold = (text) => text.replaceAll('İ', 'i').toLowerCase().toUpperCase().toLowerCase().replaceAll('ς', 'σ');

/** @param {string} text @returns {string} */
const decodeEscapes = (text) => text.replace(/\\\\|\\u([\da-fA-F]{4})/g, (all, code) => (code ? String.fromCharCode(parseInt(code, 16)) : all));

/** Returns the length of the shortest prefix of a text that folds to at least `length` units.
 * @param {string} text @param {number} length @returns {number} */
function unfoldedLength(text, length) {
    let [low, high, missing] = [0, Math.min(length, text.length), length];
    while (high - low > 1) {
        const middle = (low + high) >> 1;
        const added = fold(text.slice(low, middle)).length;
        if (added < missing) [low, missing] = [middle, missing - added];
        else high = middle;
    }
    return high;
}

/** @param {string} text @param {number} start @param {number} end @returns {Excerpt} */
const excerpt = (text, start, end) => ({
    before: start > BEFORE_MAX ? `…${text.slice(start - BEFORE_MAX, start).replace(/^[\udc00-\udfff]/, '')}` : text.slice(0, start),
    match: text.slice(start, end),
    after: text.slice(end, start + REST_MAX),
});

/** @param {string} text @param {string} wanted @param {boolean} ignoresCase @returns {Excerpt | undefined} */
function find(text, wanted, ignoresCase) {
    const at = ignoresCase ? fold(text).indexOf(fold(wanted)) : text.indexOf(wanted);
    if (at < 0 || wanted === '') return undefined;
    if (!ignoresCase) return excerpt(text, at, at + wanted.length);
    return excerpt(text, unfoldedLength(text, at + 1) - 1, unfoldedLength(text, at + fold(wanted).length));
}

/** @param {import('./value.js').Bytes} bytes @param {string} wanted @param {boolean} ignoresCase
 * @returns {Excerpt | undefined} */
function findIn({ text, encoding, schema }, wanted, ignoresCase) {
    if (text === null || wanted === '') return undefined;
    const raw = encoding === 'base64' ? new TextDecoder().decode(toBytes(text, encoding)) : text;
    const decoded = isDecoded(schema) ? find(stringify(schema?.decoded), wanted, ignoresCase) : undefined;
    return decoded ?? find(raw, wanted, ignoresCase) ?? (ignoresCase ? find(decodeEscapes(raw), wanted, true) : undefined);
}

/** Returns the matches in the key and the value, and the matching field and header.
 * @param {import('./pages/record-list.js').Record} record @param {Conditions} conditions
 * @returns {{ key?: Excerpt, value?: Excerpt, others: Excerpt[] }} */
export function matchesOf(record, { contains, key, header, json, ignore_case }) {
    const ignoresCase = ignore_case === 'true';
    const keyBytes = { text: record.key, encoding: record.key_encoding, schema: record.key_schema };
    const others = [];
    if (json !== '') {
        const [pointer] = json.split('=');
        others.push({ before: `${pointer}: `, match: fieldText(record, pointer) ?? 'null', after: '' });
    }
    if (header !== '') {
        const [name] = header.split('=');
        const normal = ignoresCase ? fold : String;
        const found = record.headers?.find((it) => it.name === name && (header === name || normal(`${name}=${it.value}`) === normal(header)));
        if (found) others.push({ before: `header ${name}: `, match: found.encoding === 'base64' ? 'binary' : (found.value ?? 'null'), after: '' });
    }
    return {
        key: findIn(keyBytes, key || contains, ignoresCase),
        value: findIn({ text: record.value, encoding: record.value_encoding, schema: record.value_schema }, contains, ignoresCase),
        others,
    };
}

/** One line in which the text around the match gives way first.
 * @param {Excerpt} props */
export const Match = ({ before, match, after }) =>
    html`<div class="match mono"><span><bdi>${oneLine(before)}</bdi></span><mark>${oneLine(match.slice(0, REST_MAX))}</mark><bdi>${oneLine(after)}</bdi></div>`;

/** @param {string} text @returns {string} */
const oneLine = (text) => visible(text).replace(/\s+/g, ' ');
