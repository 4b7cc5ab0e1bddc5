// @ts-check
/** The fields of JSON values. As in `ottla search`, a path is `customer.id` or `/customer/id`. */

import { isContainer, stringify, structure } from './json.js';
import { isDecoded } from './value.js';

/** @typedef {import('./pages/record-list.js').Record} Record */

/** The limits of the search for suggestions: records, paths, nesting, and elements of an array. */
const [SAMPLED_MAX, PATHS_MAX, DEPTH_MAX, ELEMENTS_MAX] = [100, 500, 8, 3];

/** @type {WeakMap<Record, unknown>} */
const documents = new WeakMap();

/** @param {Record} record @returns {unknown} */
function parseValue({ value, value_encoding: encoding, value_schema: schema }) {
    if (isDecoded(schema)) return schema?.decoded;
    return value === null || encoding === 'base64' ? undefined : structure(value);
}

/** @param {Record} record @returns {unknown} */
function documentOf(record) {
    if (!documents.has(record)) documents.set(record, parseValue(record));
    return documents.get(record);
}

/** @param {string} path @returns {string[]} */
const namesOf = (path) =>
    path.startsWith('/') ? path.split('/').slice(1).map((name) => name.replaceAll('~1', '/').replaceAll('~0', '~')) : path.split('.');

/** @param {string[]} names @returns {string} */
const pointerOf = (names) => names.map((name) => `/${name.replaceAll('~', '~0').replaceAll('/', '~1')}`).join('');

/** Returns a path as a JSON pointer.
 * @param {string} path @returns {string} */
export const toPointer = (path) => pointerOf(namesOf(path));

/** @param {string[]} names @returns {string} */
const pathOf = (names) => (names.some((name) => /^$|[./]/.test(name)) ? pointerOf(names) : names.join('.'));

/** @param {unknown} value @returns {string | null} */
const textOf = (value) => (typeof value === 'string' || value === null ? value : stringify(value));

/** Returns a field of a record's value as text: null for JSON's null, and undefined if it is missing.
 * @param {Record} record @param {string} path @returns {string | null | undefined} */
export function fieldText(record, path) {
    let value = documentOf(record);
    for (const name of namesOf(path)) {
        if (!isContainer(value) || !Object.prototype.propertyIsEnumerable.call(value, name)) return undefined;
        value = value[name];
    }
    return textOf(value);
}

/** Returns the paths of the records' fields. Those that distinguish the records come first.
 * @param {Record[]} records @returns {string[]} */
export function suggestPaths(records) {
    /** @type {Map<string, { first: string | null, varies: boolean }>} */
    const paths = new Map();
    /** @param {unknown} value @param {string[]} names */
    const visit = (value, names) => {
        if (isContainer(value)) {
            const members = names.length < DEPTH_MAX ? Object.keys(value) : [];
            for (const name of members.slice(0, Array.isArray(value) ? ELEMENTS_MAX : PATHS_MAX)) visit(value[name], [...names, name]);
        } else if (names.length > 0) {
            const path = pathOf(names);
            const seen = paths.get(path);
            if (seen) seen.varies ||= seen.first !== textOf(value);
            else if (paths.size < PATHS_MAX) paths.set(path, { first: textOf(value), varies: false });
        }
    };
    for (const record of records.slice(0, SAMPLED_MAX)) visit(documentOf(record), []);
    return [...paths].sort(([, a], [, b]) => Number(b.varies) - Number(a.varies)).map(([path]) => path);
}
