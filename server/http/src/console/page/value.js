// @ts-check
/** The bytes of a key, a value or a header as people read them. Whatever a record has is text here, never markup. */

import { fromBase64, toBase64 } from './api.js';
import { CopyButton } from './export.js';
import { size } from './format.js';
import { html, useMemo, useState } from './html.js';
import { isContainer, stringify, structure } from './json.js';
import { href } from './route.js';

/** Letters and bytes that are drawn before somebody asks for all. */
const SHOWN_MAX = 65_536;
/** The same in a hex dump, whose lines are four times as long. */
const HEX_SHOWN_MAX = 16_384;
/** Letters of a value in a list. */
const PREVIEW_MAX = 300;
/** What is shorter than this is a word, not a document. */
const SHORT = 40;
/** Members of a list or an object that are drawn before somebody asks for more. */
const MEMBERS = 100;

/** The number of levels of a JSON document that are open at first. */
const OPEN_LEVELS = 2;
export const FORMAT_NAMES = { avro: 'Avro', protobuf: 'Protobuf', json: 'JSON Schema' };

/** @typedef {{ id: number | string, format?: keyof typeof FORMAT_NAMES, message?: string, decoded?: unknown, error?: string }} Schema
 *     The result of decoding with a schema from the registry: `format` and `decoded`, or `error`.
 * @typedef {{ text: string | null, encoding?: string, schema?: Schema }} Bytes `encoding` is `base64` where they are no text */

/** @param {string} text @param {string} [encoding] */
export const toBytes = (text, encoding) => (encoding === 'base64' ? fromBase64(text) : new TextEncoder().encode(text));

/** @param {Schema | undefined} schema */
export const isDecoded = (schema) => schema !== undefined && schema.error === undefined;

/** @param {Schema} schema */
const formatName = ({ format }) => (format && FORMAT_NAMES[format]) ?? format;

/** A text in which characters that draw nothing, or turn the direction of others round, are seen as their numbers.
 * @param {string} text */
export const visible = (text) =>
    text.replace(
        /[\u0000-\u0008\u000e-\u001f\u007f\u200b-\u200f\u202a-\u202e\u2060-\u2069\ufeff]/g,
        (letter) => `\\u${letter.charCodeAt(0).toString(16).padStart(4, '0')}`,
    );

/** One line of it for a list.
 * @param {Bytes} props */
export function Preview({ text, encoding, schema }) {
    const json = useMemo(() => (isDecoded(schema) ? stringify(schema?.decoded).slice(0, PREVIEW_MAX) : undefined), [schema]);
    if (schema && json !== undefined) {
        return html`<span class="pill faint">${formatName(schema)}</span> <bdi class="mono cut">${visible(json)}</bdi>`;
    }
    if (text === null) return html`<span class="none">null</span>`;
    if (text === '') return html`<span class="none">empty</span>`;
    if (encoding === 'base64' || schema) {
        const length = encoding === 'base64' ? Math.floor((text.replace(/=+$/, '').length * 3) / 4) : toBytes(text).length;
        return html`<span class="none">${size(length)} binary</span>${schema && html` <span class="pill warn" title=${schema.error}>not decoded</span>`}`;
    }
    return html`<bdi class="mono cut">${visible(text.slice(0, PREVIEW_MAX))}</bdi>`;
}

/** @param {unknown} value */
function scalar(value) {
    if (typeof value === 'string') return html`<bdi>${visible(JSON.stringify(value))}</bdi>`;
    return html`<span class=${value === null ? 'none' : 'good'}>${stringify(value)}</span>`;
}

/** A part of a JSON document; what is in it is drawn once it is opened.
 * @param {{ name: string, value: any, levels: number }} props `levels` is the number of levels that are open at first. */
function Part({ name, value, levels }) {
    const open = levels > 0;
    const [isOpen, setOpen] = useState(open);
    const [shown, setShown] = useState(MEMBERS);
    const label = name === '' ? '' : html`<bdi class="faint">${name}: </bdi>`;
    if (!isContainer(value)) return html`<div>${label}${scalar(value)}</div>`;
    const members = Object.entries(value);
    const kind = Array.isArray(value) ? `[${members.length}]` : `{${members.length}}`;
    return html`<details open=${open} onToggle=${(/** @type {any} */ event) => setOpen(event.target.open)}>
        <summary>${label}<span class="faint">${kind}</span></summary>
        ${isOpen && members.slice(0, shown).map(([key, each]) => html`<${Part} key=${key} name=${key} value=${each} levels=${levels - 1} />`)}
        ${isOpen && members.length > shown && html`<button class="plain" onClick=${() => setShown(shown + 10 * MEMBERS)}>${members.length - shown} more</button>`}
    </details>`;
}

/** `00000010  68 65 6c 6c 6f  hello`.
 * @param {Uint8Array} bytes */
function hex(bytes) {
    const lines = [];
    for (let at = 0; at < bytes.length; at += 16) {
        const row = Array.from(bytes.subarray(at, at + 16));
        const digits = row.map((byte) => byte.toString(16).padStart(2, '0')).join(' ');
        const letters = row.map((byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : '·')).join('');
        lines.push(`${at.toString(16).padStart(8, '0')}  ${digits.padEnd(47)}  ${letters}`);
    }
    return lines.join('\n');
}

/** The whole value: as a tree if it is JSON, as text, or as bytes.
 * @param {Bytes & { name: string }} props `name` says what it is, such as `value`. */
export function Value({ text, encoding, schema, name }) {
    // The bytes of a schema's wire format can be valid UTF-8 by chance.
    const isBinary = encoding === 'base64' || schema !== undefined;
    const [wanted, setWanted] = useState('');
    const [isWhole, setWhole] = useState(false);
    const isLong = (text?.length ?? 0) > SHOWN_MAX;
    const json = useMemo(() => (isDecoded(schema) ? stringify(schema?.decoded, 2) : undefined), [schema]);
    // A long one is read as JSON only if somebody asks for the tree.
    const tree = useMemo(() => {
        if (json !== undefined) return schema?.decoded;
        return text === null || isBinary || (isLong && wanted !== 'tree') ? undefined : structure(text);
    }, [text, json, wanted === 'tree']);
    if (text === null || text === '') return html`<${Preview} text=${text} />`;
    const bytes = () => toBytes(text, encoding);
    // A clipboard can drop a NUL character, or everything after it.
    const copy =
        json === undefined && (isBinary || text.includes('\0'))
            ? html`<${CopyButton} label=${`Copy ${name} as Base64`} text=${() => (encoding === 'base64' ? text : toBase64(bytes()))} />`
            : html`<${CopyButton} label=${`Copy ${name}`} text=${() => json ?? text} />`;
    if (!isBinary && tree === undefined && text.length < SHORT) return html`<${Preview} text=${text} /> ${copy}`;
    const form = wanted || (tree !== undefined ? 'tree' : isBinary ? 'hex' : 'text');
    const forms = isBinary && json === undefined ? ['hex', 'text'] : ['tree', 'text', 'hex'];
    let [drawn, length] = [/** @type {any} */ (''), text.length];
    if (form === 'tree') {
        drawn =
            tree === undefined
                ? html`<p class="faint">This is not a JSON object or array.</p>`
                : html`<div class="tree"><${Part} name="" value=${tree} levels=${OPEN_LEVELS} /></div>`;
        length = 0;
    } else if (form === 'hex') {
        const all = bytes();
        length = all.length;
        drawn = html`<pre tabindex="0">${hex(isWhole ? all : all.subarray(0, HEX_SHOWN_MAX))}</pre>`;
    } else {
        const all = json ?? (isBinary ? new TextDecoder().decode(bytes()) : text);
        length = all.length;
        drawn = html`<pre tabindex="0" dir="auto">${visible(isWhole ? all : all.slice(0, SHOWN_MAX))}</pre>`;
    }
    const most = form === 'hex' ? HEX_SHOWN_MAX : SHOWN_MAX;
    const names = /** @type {Record<string, string>} */ ({ tree: 'Tree', text: 'Text', hex: 'Hex' });
    return html`<div class="value-view">
        <div class="tools">
            <div class="segments" role="group" aria-label=${`Format of the ${name}`}>
                ${forms.map((each) => html`<button aria-pressed=${form === each} onClick=${() => setWanted(each)}>${names[each]}</button>`)}</div>
            ${schema && json !== undefined && html`<a class="pill" href=${href(['schemas'], { id: schema.id })}>${formatName(schema)}, schema ${schema.id}</a>`}
            ${schema?.message && html`<bdi class="mono faint">${visible(schema.message)}</bdi>`}
            ${copy}
        </div>
        ${schema?.error !== undefined && html`<p class="notice">Not decoded with schema ${schema.id}: <bdi>${visible(schema.error)}</bdi></p>`}
        ${drawn}
        ${!isWhole && length > most && html`<p class="faint">The first ${size(most)} of ${size(length)}. <button class="plain" onClick=${() => setWhole(true)}>Show all</button></p>`}
    </div>`;
}
