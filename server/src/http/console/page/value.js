// @ts-check
/** The bytes of a key, a value or a header as people read them. Whatever a record has is text here, never markup. */

import { fromBase64 } from './api.js';
import { size } from './format.js';
import { html, useMemo, useState } from './html.js';
import { structure } from './json.js';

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

/** @typedef {{ text: string | null, encoding?: string }} Bytes `encoding` is `base64` where they are no text */

/** A text in which characters that draw nothing, or turn the direction of others round, are seen as their numbers.
 * @param {string} text */
const visible = (text) =>
    text.replace(
        /[\u0000-\u0008\u000e-\u001f\u007f\u200b-\u200f\u202a-\u202e\u2060-\u2069\ufeff]/g,
        (letter) => `\\u${letter.charCodeAt(0).toString(16).padStart(4, '0')}`,
    );

/** One line of it for a list.
 * @param {Bytes} props */
export function Preview({ text, encoding }) {
    if (text === null) return html`<span class="none">null</span>`;
    if (text === '') return html`<span class="none">empty</span>`;
    if (encoding === 'base64') return html`<span class="none">${size(Math.floor((text.length * 3) / 4))} binary</span>`;
    return html`<bdi class="mono cut">${visible(text.slice(0, PREVIEW_MAX))}</bdi>`;
}

/** @param {unknown} value */
function scalar(value) {
    if (typeof value === 'string') return html`<bdi>${visible(JSON.stringify(value))}</bdi>`;
    return html`<span class=${value === null ? 'none' : 'good'}>${String(value)}</span>`;
}

/** A part of a JSON document; what is in it is drawn once it is opened.
 * @param {{ name: string, value: any, open?: boolean }} props */
function Part({ name, value, open = false }) {
    const [isOpen, setOpen] = useState(open);
    const [shown, setShown] = useState(MEMBERS);
    const label = name === '' ? '' : html`<bdi class="faint">${name}: </bdi>`;
    if (value === null || typeof value !== 'object') return html`<div>${label}${scalar(value)}</div>`;
    const members = Object.entries(value);
    const kind = Array.isArray(value) ? `[${members.length}]` : `{${members.length}}`;
    return html`<details open=${open} onToggle=${(/** @type {any} */ event) => setOpen(event.target.open)}>
        <summary>${label}<span class="faint">${kind}</span></summary>
        ${isOpen && members.slice(0, shown).map(([key, each]) => html`<${Part} key=${key} name=${key} value=${each} />`)}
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
 * @param {Bytes} props */
export function Value({ text, encoding }) {
    const isBinary = encoding === 'base64';
    const [wanted, setWanted] = useState('');
    const [isWhole, setWhole] = useState(false);
    const isLong = (text?.length ?? 0) > SHOWN_MAX;
    // A long one is read as JSON only if somebody asks for the tree.
    const tree = useMemo(
        () => (text === null || isBinary || (isLong && wanted !== 'tree') ? undefined : structure(text)),
        [text, wanted === 'tree'],
    );
    if (text === null || text.length < SHORT)
        return html`<${Preview} text=${text} encoding=${isBinary ? encoding : undefined} />`;
    const form = wanted || (isBinary ? 'hex' : tree === undefined ? 'text' : 'tree');
    const forms = isBinary ? ['hex', 'text'] : ['tree', 'text', 'hex'];
    const bytes = () => (isBinary ? fromBase64(text) : new TextEncoder().encode(text));
    let [drawn, length] = [/** @type {any} */ (''), text.length];
    if (form === 'tree') {
        drawn =
            tree === undefined
                ? html`<p class="faint">This is not a JSON object or array.</p>`
                : html`<div class="tree"><${Part} name="" value=${tree} open /></div>`;
        length = 0;
    } else if (form === 'hex') {
        const all = bytes();
        length = all.length;
        drawn = html`<pre tabindex="0">${hex(isWhole ? all : all.subarray(0, HEX_SHOWN_MAX))}</pre>`;
    } else {
        const all = isBinary ? new TextDecoder().decode(bytes()) : text;
        length = all.length;
        drawn = html`<pre tabindex="0" dir="auto">${visible(isWhole ? all : all.slice(0, SHOWN_MAX))}</pre>`;
    }
    const most = form === 'hex' ? HEX_SHOWN_MAX : SHOWN_MAX;
    const names = /** @type {Record<string, string>} */ ({ tree: 'Tree', text: 'Text', hex: 'Hex' });
    return html`<div class="value-view">
        <div class="bar">${forms.map((each) => html`<button class="plain" aria-pressed=${form === each} disabled=${form === each} onClick=${() => setWanted(each)}>${names[each]}</button>`)}</div>
        ${drawn}
        ${!isWhole && length > most && html`<p class="faint">The first ${size(most)} of ${size(length)}. <button class="plain" onClick=${() => setWhole(true)}>Show all</button></p>`}
    </div>`;
}
