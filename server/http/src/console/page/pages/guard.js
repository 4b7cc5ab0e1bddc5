// @ts-check
/** The dialog of every change that can destroy data. The broker decides what is lost, and the dialog shows its answer. */

import { ApiError, call } from '../api.js';
import { html, useEffect, useState } from '../html.js';
import { Action, Failure } from '../parts.js';

/** @typedef {import('../parts.js').Child} Child
 * @typedef {{ impact: { losses: { message: string }[], confirm: string }, [more: string]: any }} Preview */

/** Makes a dry run, lists its losses, and sends the change with the dry run's `confirm`. A deletion or a loss is confirmed by
 * typing `name`.
 *
 * The dry run is made on submission, and a change without losses then proceeds. If `isEager`, it is made whenever the request
 * changes, and the button waits for it. `details` shows more of its answer, and `pinned` returns a body that applies exactly that.
 * @param {{ title: string, action: string, name: string, method: string, url: string, body?: unknown, disabled?: boolean,
 *     isEager?: boolean, details?: (preview: Preview) => Child, pinned?: (preview: Preview) => unknown, done: () => void,
 *     close: () => void, children?: Child }} props */
export function Guarded({ title, action, name, method, url, body, disabled = false, isEager = false, details, pinned, done, close, children }) {
    const [latest, setLatest] = useState(/** @type {{ request: string, preview?: Preview, error?: Error } | null} */ (null));
    // A preview holds only for the request that it is about.
    const request = JSON.stringify([url, body]);
    const { preview, error = null } = latest?.request === request ? latest : {};
    /** @returns {Promise<NonNullable<typeof latest>>} */
    const dryRun = () => call(method, `${url}?dry_run=true`, { body }).then((preview) => ({ request, preview }), (error) => ({ request, error }));
    useEffect(() => {
        let isCurrent = true;
        if (isEager && !disabled) dryRun().then((result) => isCurrent && setLatest(result));
        return () => {
            isCurrent = false;
        };
    }, [request, disabled]);
    const run = async () => {
        let accepted = preview;
        if (!accepted) {
            const result = await dryRun();
            setLatest(result);
            if (result.preview?.impact.losses.length !== 0) return '';
            accepted = result.preview;
        }
        try {
            await call(method, `${url}?confirm=${encodeURIComponent(accepted.impact.confirm)}`, { body: pinned?.(accepted) ?? body });
        } catch (failure) {
            // Only a refusal renews the preview. After any other failure the change may have been made, so a retry must be the same.
            if (failure instanceof ApiError && failure.status === 409) setLatest(await dryRun());
            throw failure;
        }
        done();
    };
    const losses = preview?.impact.losses ?? [];
    const isDangerous = method === 'DELETE' || losses.length > 0;
    return html`<${Action} title=${title} action=${action} danger=${isDangerous} name=${isDangerous ? name : undefined} run=${run}
        close=${close} disabled=${disabled || (isEager && !preview)}>
        ${children}
        ${isEager && !disabled && !preview && !error && html`<p class="faint">Checking what would be lost …</p>`}
        <${Failure} error=${error} />
        ${preview && details?.(preview)}
        ${
            losses.length > 0 &&
            html`<div role="alert"><ul class="notice bad effects" aria-label="Losses">${losses.map((it) => html`<li>${it.message}</li>`)}</ul></div>`
        }
    </${Action}>`;
}
