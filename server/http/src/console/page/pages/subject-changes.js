// @ts-check
/** The dialogs that set the compatibility level of a subject, and delete it or one of its versions. */

import { call, path } from '../api.js';
import { html, useState } from '../html.js';
import { Action, Field } from '../parts.js';
import { visible } from '../value.js';

/** The rule of each level. The empty level removes the subject's own. */
const RULES = {
    '': 'The subject follows the default level of the registry.',
    BACKWARD: 'A new schema must read the data of the latest version. Upgrade consumers first.',
    BACKWARD_TRANSITIVE: 'A new schema must read the data of every version. Upgrade consumers first.',
    FORWARD: 'The latest version must read the data of a new schema. Upgrade producers first.',
    FORWARD_TRANSITIVE: 'Every version must read the data of a new schema. Upgrade producers first.',
    FULL: 'A new schema and the latest version must read each other’s data.',
    FULL_TRANSITIVE: 'A new schema and every version must read each other’s data.',
    NONE: 'New schemas are not checked, so they can break consumers.',
};
const LEVELS = Object.fromEntries(Object.keys(RULES).map((level) => [level, level || 'The registry’s default']));

/** @param {{ subject: string, level: string, close: () => void, changed: () => void }} props */
export function SetCompatibility({ subject, level, close, changed }) {
    const [wanted, setWanted] = useState(level);
    const url = `config/${path(subject)}`;
    const run = async () => {
        try {
            await (wanted === '' ? call('DELETE', url) : call('PUT', url, { body: { compatibility: wanted } }));
        } catch (error) {
            const hasNoOwnLevel = wanted === '' && /** @type {{ status?: number }} */ (error).status === 404;
            if (!hasNoOwnLevel) throw error;
        }
        changed();
    };
    return html`<${Action} title="Compatibility" action="Set" run=${run} close=${close}>
        <${Field} label="Level" value=${wanted} set=${setWanted} options=${LEVELS} />
        <p>${RULES[wanted]}</p>
        <p class="faint">The existing versions are not checked again.</p>
    </${Action}>`;
}

/** @param {{ subject: string, version?: number, isPermanent: boolean, close: () => void, deleted: () => void }} props
 *     Without a `version`, all versions are deleted. */
export function DeleteSchema({ subject, version, isPermanent, close, deleted }) {
    const isWhole = version === undefined;
    const run = async () => {
        await call('DELETE', `${path('subjects', subject, ...(isWhole ? [] : ['versions', version]))}?permanent=${isPermanent}`);
        deleted();
    };
    const effect = isPermanent
        ? 'will be removed. Records that were written with a removed schema can no longer be decoded, unless another version has it. This cannot be undone.'
        : 'will be hidden from producers and from compatibility checks. Existing records can still be decoded.';
    return html`<${Action} title=${`Delete ${isWhole ? 'this subject' : `version ${version}`}${isPermanent ? ' permanently' : ''}?`} action="Delete" danger
        name=${isPermanent ? subject : undefined} run=${run} close=${close}>
        <p>${isWhole ? 'All versions' : `Version ${version}`} of <bdi class="mono">${visible(subject)}</bdi> ${effect}</p>
    </${Action}>`;
}
