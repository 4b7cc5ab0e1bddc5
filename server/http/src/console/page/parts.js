// @ts-check
/** What several pages are made of. */

import { isOutcomeUnknown } from './api.js';
import { html, useEffect, useId, useRef, useState } from './html.js';
import { href } from './route.js';

/** @typedef {import('./renderer/template.js').Child} Child */

/** What went wrong, if something did.
 * @param {{ error: Error | null }} props */
export function Failure({ error }) {
    return error && html`<p class="notice bad" role="alert">${error.message}</p>`;
}

/** What stands where there is nothing yet.
 * @param {{ live?: { data: unknown, error: Error | null }, children?: Child }} props */
export function Empty({ live, children }) {
    if (live?.error) return html`<${Failure} error=${live.error} />`;
    return html`<p class="empty">${live && live.data === null ? 'Loading …' : children}</p>`;
}

/** @param {{ tone?: string, children: Child }} props */
export const Pill = ({ tone = 'faint', children }) => html`<span class=${`pill ${tone}`}>${children}</span>`;

/** How much of something is done, or used.
 * @param {{ part: number, label: string }} props */
export function Meter({ part, label }) {
    const percent = Math.round(100 * Math.min(1, Math.max(0, part)));
    return html`<div class="meter" role="meter" aria-label=${label} aria-valuenow=${percent} aria-valuemin="0" aria-valuemax="100">
        <i style=${{ width: `${percent}%` }}></i>
    </div>`;
}

/** Pages of one thing.
 * @param {{ at: string, of: (string | number)[], names: Record<string, string>, label: string }} props */
export function Tabs({ at, of, names, label }) {
    const tabs = Object.entries(names).map(
        ([key, name]) => html`<a href=${href([...of, key])} aria-current=${at === key ? 'page' : undefined}>${name}</a>`,
    );
    return html`<nav class="tabs" aria-label=${label}>${tabs}</nav>`;
}

/** A dialog, open as long as it is drawn.
 * @param {{ title: string, close: () => void, children: Child }} props */
export function Dialog({ title, close, children }) {
    const dialog = useRef(/** @type {HTMLDialogElement | null} */ (null));
    const id = useId();
    useEffect(() => {
        dialog.current?.showModal();
    }, []);
    return html`<dialog ref=${dialog} aria-labelledby=${id} onClose=${close}>
        <div class="fields"><h2 id=${id}>${title}</h2>${children}</div>
    </dialog>`;
}

/** Ignores the second click of a double click, which can come after the first has had its effect.
 * @param {() => void} [click] @returns {(event: MouseEvent) => void} */
const onSingleClick = (click) => (event) => (event.detail > 1 ? event.preventDefault() : click?.());

/** A dialog whose button does something; what goes wrong is told in it. It closes once that is done, unless there is
 * something to say about it: if `run` returns a text, even an empty one, it stays open.
 *
 * A submission happens once. The button is disabled while `run` is busy, and after `run` has reported a success with a text that
 * is not empty. It is enabled again when `input` changes, or by the button that `again` labels.
 * @param {{ title: string, action: string, run: () => Promise<string | void>, close: () => void, danger?: boolean,
 *     name?: string, dismiss?: string, disabled?: boolean, input?: string, again?: string, once?: boolean, children?: Child }} props
 *     With a `name` the button waits until that has been typed. `dismiss` labels the button that closes the dialog.
 *     With `once`, the broker cannot recognize a retry, so there is none after an attempt whose outcome is unknown. */
export function Action({ title, action, run, close, danger = false, name, dismiss = 'Cancel', disabled = false, input, again, once = false, children }) {
    const [state, setState] = useState({ busy: false, error: /** @type {Error | null} */ (null), said: '', input });
    const [hasUnknownOutcome, setUnknownOutcome] = useState(false);
    const [typed, setTyped] = useState('');
    // State reaches the button only with the next render, which a second event can precede.
    const isRunning = useRef(false);
    const isDone = state.said !== '' && state.input === input;
    const isSpent = once && hasUnknownOutcome;
    const waits = state.busy || isDone || isSpent || disabled || (name !== undefined && typed.trim() !== name.trim());
    const submit = async (/** @type {Event} */ event) => {
        event.preventDefault();
        if (waits || isRunning.current) return;
        isRunning.current = true;
        setState({ busy: true, error: null, said: '', input });
        try {
            const said = await run();
            if (typeof said !== 'string') return close();
            if (said !== '') setUnknownOutcome(false);
            setState({ busy: false, error: null, said, input });
        } catch (error) {
            if (isOutcomeUnknown(error)) setUnknownOutcome(true);
            setState({ busy: false, error: /** @type {Error} */ (error), said: '', input });
        } finally {
            isRunning.current = false;
        }
    };
    // A retry can be refused only because the first attempt succeeded.
    const mayBeDone = hasUnknownOutcome && !state.busy && !isOutcomeUnknown(state.error);
    return html`<${Dialog} title=${title} close=${close}>
        <form onSubmit=${submit}>
            ${children}
            ${
                name !== undefined &&
                html`<label><span>Type <code>${name}</code> to confirm</span>
                <input value=${typed} onInput=${(/** @type {any} */ event) => setTyped(event.target.value)} autocomplete="off" /></label>`
            }
            <${Failure} error=${state.error} />
            ${mayBeDone && html`<p class="notice">The outcome of an earlier attempt is unknown. It may have made this change.</p>`}
            ${isSpent && html`<p class="notice">This may have taken effect. Close the dialog and check before you try again.</p>`}
            ${state.said !== '' && html`<p class="good" role="status">${state.said}</p>`}
            ${isDone && again && html`<div><button type="button" onClick=${onSingleClick(() => setState({ ...state, said: '' }))}>${again}</button></div>`}
            <div class="end">
                <button type="button" onClick=${onSingleClick(close)}>${state.said === '' ? dismiss : 'Close'}</button>
                <button class=${danger ? 'danger' : 'main'} disabled=${waits} onClick=${onSingleClick()}>${state.busy ? 'Working …' : action}</button>
            </div>
        </form>
    </${Dialog}>`;
}

/** Refuses to create something under a name that exists, and offers to change that thing.
 * @param {{ what: string, offer: string, accept: () => void }} props */
export const NameTaken = ({ what, offer, accept }) =>
    html`<p class="notice bad" role="alert">A ${what} with this name exists, so nothing was changed.</p>
        <div><button type="button" onClick=${accept}>${offer}</button></div>`;

/** A field with its name.
 * @param {{ label: string, value: string | number, set: (value: string) => void, [more: string]: any }} props */
export function Field({ label, value, set, options, rows, ...more }) {
    const onInput = (/** @type {any} */ event) => set(event.target.value);
    let field = html`<input value=${value} onInput=${onInput} ...${more} />`;
    if (rows) field = html`<textarea rows=${rows} value=${value} onInput=${onInput} ...${more}></textarea>`;
    if (options) {
        // The default has an empty key and comes first, although an object lists its integer keys before all others.
        const all = Object.entries(options).sort(([a], [b]) => Number(b === '') - Number(a === '')).map(
            ([key, name]) => html`<option key=${key} value=${key} selected=${key === String(value)}>${name}</option>`,
        );
        field = html`<select onChange=${onInput} ...${more}>${all}</select>`;
    }
    return html`<label>${label}${field}</label>`;
}

/** The field that `/` leads to.
 * @param {{ value: string, set: (value: string) => void, label: string }} props */
export const Filter = ({ value, set, label }) =>
    html`<input type="search" data-search aria-label=${label} placeholder=${`${label} …`} value=${value}
        onInput=${(/** @type {any} */ event) => set(event.target.value)} />`;
