// @ts-check
/** A dialog that checks a schema against a subject, and registers it. */

import { ApiError, call, isOutcomeUnknown, path } from '../api.js';
import { html, useState } from '../html.js';
import { parseVerbatim } from '../json.js';
import { Action, Failure, Field, NameTaken } from '../parts.js';
import { go, href } from '../route.js';
import { hasSubject, nextVersion, topicOf, useSubjectPermissions } from '../subjects.js';
import { visible } from '../value.js';

/** @typedef {import('./schema-text.js').Schema} Schema
 * @typedef {import('./schema-text.js').Reference} Reference
 * @typedef {{ is_compatible: boolean, messages?: string[] }} Verdict */

const TYPES = { AVRO: 'Avro', PROTOBUF: 'Protobuf', JSON: 'JSON Schema' };

/** Indents a schema that is JSON, because the registry stores it on one line.
 * @param {Schema | undefined} schema @returns {string} */
function editableText(schema) {
    if (!schema) return '';
    return schema.schemaType === 'PROTOBUF' ? schema.schema : JSON.stringify(parseVerbatim(schema.schema), null, 2);
}

/** @param {Reference[]} references @returns {string} */
const referenceLines = (references) => references.map((it) => `${it.name}=${it.subject}:${it.version}`).join('\n');

/** @param {string} text @returns {Reference[]} */
function referencesOf(text) {
    const lines = text.split('\n').map((line) => line.trim());
    return lines.filter(Boolean).map((line) => {
        const [, name, subject, version] = /^(.+?)=(.+):(\d+)$/.exec(line) ?? [];
        if (name === undefined) throw new Error(`A reference must have the form "name=subject:version", but found: ${line}`);
        return { name, subject, version: Number(version) };
    });
}

/** @param {{ verdict: Verdict }} props */
function Outcome({ verdict }) {
    if (verdict.is_compatible) return html`<p class="good" role="status">The schema is compatible.</p>`;
    return html`<div class="notice bad effects" role="alert"><p>The schema cannot be registered:</p>
        <ul class="effects" aria-label="Reasons">${(verdict.messages ?? []).map((text) => html`<li><bdi>${visible(text)}</bdi></li>`)}</ul></div>`;
}

/** @param {{ subject?: string, start?: Schema, close: () => void, changed: () => void }} props
 *     Without a `subject`, the user names one. `start` is the version that the text starts from. */
export function SchemaEditor({ subject: fixed, start, close, changed }) {
    const [typedSubject, setSubject] = useState(fixed ?? '');
    const subject = fixed ?? typedSubject.trim();
    const [isNew, setNew] = useState(fixed === undefined);
    const [type, setType] = useState(start?.schemaType ?? 'AVRO');
    const [text, setText] = useState(() => editableText(start));
    const [references, setReferences] = useState(referenceLines(start?.references ?? []));
    const [checked, setChecked] = useState(/** @type {{ input: string, verdict?: Verdict, isTaken?: boolean, error?: Error } | null} */ (null));
    const may = useSubjectPermissions(subject);
    const isCheckOnly = fixed !== undefined && may.isLoaded && !may.topic('write');
    const isComplete = subject !== '' && text.trim() !== '';
    // A verdict or a refusal is shown only beside the input that it is about.
    const input = JSON.stringify([subject, type, text, references]);
    const result = checked?.input === input ? checked : null;
    const body = () => ({ schemaType: type, schema: text, references: referencesOf(references) });
    const attempt = (/** @type {() => Promise<string | void>} */ request) => () => {
        setChecked(null);
        return request().catch((error) => {
            // The dialog remembers such a failure, because it holds for later attempts too.
            if (isOutcomeUnknown(error) && request !== verify) throw error;
            setChecked({ input, error });
            return '';
        });
    };
    const verify = async () => {
        // `dryRun` also reports what else would refuse the registration, such as the subject's mode.
        const url = `compatibility/subjects/${path(subject)}/versions?verbose=true&dryRun=true`;
        setChecked({ input, verdict: await call('POST', url, { body: body() }) });
        return '';
    };
    const check = attempt(verify);
    /** Returns false if the subject exists. The registry refuses any other number than the next, so a version that somebody
     * registers after the lookups fails this registration. */
    const create = async () => {
        const version = await nextVersion(subject);
        if (await hasSubject(subject)) return false;
        try {
            await call('POST', `subjects/${path(subject)}/versions`, { body: { ...body(), version } });
            return true;
        } catch (error) {
            if (error instanceof ApiError && error.status < 500 && (await hasSubject(subject))) return false;
            throw error;
        }
    };
    const register = attempt(async () => {
        if (isNew && !(await create())) {
            setChecked({ input, isTaken: true });
            return '';
        }
        if (!isNew) await call('POST', `subjects/${path(subject)}/versions`, { body: body() });
        // If the subject already had the schema, its version is not the latest.
        const found = await call('POST', `subjects/${path(subject)}`, { body: body() }).catch(() => null);
        changed();
        go(href(['schemas', subject], { version: found?.version }));
    });
    const title = isCheckOnly ? 'Check a schema' : isNew ? 'New subject' : 'New version';
    return html`<${Action} title=${title} action=${isCheckOnly ? 'Check' : 'Register'} run=${isCheckOnly ? check : register} close=${close}
        disabled=${!isComplete || !(isCheckOnly || may.topic('write'))}>
        <div class="row">
            <${Field} label="Subject" value=${typedSubject} set=${setSubject} disabled=${!isNew} placeholder="TOPIC-value" autocomplete="off" />
            <${Field} label="Type" value=${type} set=${setType} options=${TYPES} />
        </div>
        <${Field} label="Schema" rows="14" value=${text} set=${setText} spellcheck="false" />
        <${Field} label="References (one name=subject:version per line)" rows="2" value=${references} set=${setReferences} spellcheck="false" />
        ${
            subject !== '' &&
            may.isLoaded &&
            !may.topic('write') &&
            html`<p class="faint">Registering requires Write on the topic <bdi class="mono">${visible(topicOf(subject))}</bdi>.</p>`
        }
        ${!isCheckOnly && html`<div><button type="button" disabled=${!isComplete || !may.topic('describe')} onClick=${check}>Check compatibility</button></div>`}
        ${result?.verdict && html`<${Outcome} verdict=${result.verdict} />`}
        ${isNew && result?.isTaken && html`<${NameTaken} what="subject" offer="Add a version to it instead" accept=${() => setNew(false)} />`}
        <${Failure} error=${result?.error ?? null} />
    </${Action}>`;
}
