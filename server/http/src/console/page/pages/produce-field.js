// @ts-check
/** The key or the value of a record that is being written: its text, its format, and its form in the request. */

import { toBase64 } from '../api.js';
import { useState } from '../html.js';
import { parseVerbatim, stringify } from '../json.js';
import { useHasSubject } from '../subjects.js';
import { isDecoded, toBytes } from '../value.js';

/** @typedef {import('./record-list.js').Record} Record
 * @typedef {import('../value.js').Bytes} Bytes
 * @typedef {'text' | 'quoted' | 'base64' | 'none' | 'latest' | 'original'} Format
 *     `quoted` is a JSON string. The last two are JSON, for the topic's latest schema and for that of the copied record. */

/** The characters that a form field hides, drops or replaces when it is edited. The field of a key has one line. */
const UNEDITABLE = { key: /\p{Cc}/u, value: /(?![\t\n])\p{Cc}/u };

/** Returns a format in which an edit leaves the other bytes as they are.
 * @param {'key' | 'value'} name @param {Bytes} original @returns {Format} */
function formatOf(name, { text, encoding, schema }) {
    if (isDecoded(schema)) return 'original';
    if (text === null) return 'none';
    if (encoding === 'base64') return 'base64';
    return UNEDITABLE[name].test(text) ? 'quoted' : 'text';
}

/** Returns the text with which a copy starts. It is empty if the format cannot represent the original.
 * @param {Bytes} original @param {Format} format @param {number} indent @returns {string} */
function textOf({ text, encoding, schema }, format, indent) {
    if (text === null) return '';
    if (format === 'base64') return toBase64(toBytes(text, encoding));
    if (isDecoded(schema) && format !== 'quoted') return stringify(schema?.decoded, indent);
    if (encoding === 'base64') return '';
    return format === 'quoted' ? JSON.stringify(text) : text;
}

/** @param {string} name what the text is, for the error @param {string} text @returns {unknown} */
export function jsonOf(name, text) {
    try {
        return parseVerbatim(text);
    } catch (cause) {
        throw new Error(`The ${name} is not JSON: ${/** @type {Error} */ (cause).message}`, { cause });
    }
}

/** Holds the state of a key or a value. `members` returns the members of the record in the request.
 * @param {'key' | 'value'} name @param {string} topic @param {Record} [record] the record that is copied */
export function useRecordField(name, topic, record) {
    const hasSubject = useHasSubject(`${topic}-${name}`);
    const [chosen, setFormat] = useState(/** @type {Format | null} */ (null));
    const [typed, setText] = useState(/** @type {string | null} */ (null));
    /** @type {Bytes | undefined} */
    const original = record && { text: record[name], encoding: record[`${name}_encoding`], schema: record[`${name}_schema`] };
    const format = chosen ?? (original ? formatOf(name, original) : hasSubject ? 'latest' : 'text');
    const initial = original ? textOf(original, format, name === 'value' ? 2 : 0) : '';
    const text = typed ?? initial;
    const formats = {
        ...(isDecoded(original?.schema) && { original: 'JSON with the record’s schema' }),
        ...((hasSubject || format === 'latest') && { latest: 'JSON with the topic’s schema' }),
        text: 'Text',
        quoted: 'Text as a JSON string',
        base64: 'Base64',
        none: 'Null',
    };
    /** @returns {{ [member: string]: unknown }} */
    const members = () => {
        const isOmitted = name === 'key' && text === '' && !original && format !== 'base64';
        if (format === 'none' || isOmitted) return { [name]: null };
        if (format === 'text') return { [name]: text };
        if (format === 'quoted' && !text.trim().startsWith('"')) throw new Error(`The ${name} must be in double quotes to be a JSON string.`);
        if (format === 'quoted') return { [name]: jsonOf(name, text) };
        if (format === 'base64') return { [name]: text, [`${name}_encoding`]: 'base64' };
        if (format === 'latest') return { [`${name}_schema`]: { decoded: jsonOf(name, text) } };
        // JSON loses the branch of a union and unknown Protobuf fields, so an unchanged copy keeps its bytes.
        if (text === initial) return { [name]: original?.text, [`${name}_encoding`]: original?.encoding };
        return { [`${name}_schema`]: { id: original?.schema?.id, message: original?.schema?.message, decoded: jsonOf(name, text) } };
    };
    return { text, setText, format, setFormat, formats, members, isLoading: hasSubject === null && chosen === null && !original };
}
