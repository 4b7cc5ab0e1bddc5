// @ts-check
/** Users, what they may do, and how much. */

import { ApiError, call, mayWrite, path } from '../api.js';
import { size } from '../format.js';
import { html, useState } from '../html.js';
import { useLive } from '../live.js';
import { Action, Empty, Failure, Field, NameTaken, Pill } from '../parts.js';
import { Table } from '../table.js';

/** @typedef {{ principal: string, host: string, operation: string, resource: string, name: string, is_prefix: boolean, permission: string }} Rule */

const RESOURCES = { topic: 'Topic', group: 'Consumer group or queue', cluster: 'Cluster', 'transactional-id': 'Transactional id' };
/** The operations that apply to each resource type, beginning with the most common one.
 * @type {Record<string, string[]>} */
const OPERATIONS = {
    topic: ['read', 'write', 'create', 'delete', 'alter', 'describe', 'describe-configs', 'alter-configs', 'all'],
    group: ['read', 'delete', 'describe', 'describe-configs', 'alter-configs', 'all'],
    cluster: ['describe', 'create', 'alter', 'describe-configs', 'alter-configs', 'idempotent-write', 'cluster-action', 'all'],
    'transactional-id': ['write', 'describe', 'all'],
};

/** @param {{ existing?: string, users: { name: string, admin: boolean }[], close: () => void, changed: () => void }} props
 *     Without `existing`, the dialog creates a user. */
function User({ existing, users, close, changed }) {
    const [isNew, setNew] = useState(existing === undefined);
    const [typedName, setName] = useState(existing ?? '');
    const name = existing ?? typedName.trim();
    const [taken, setTaken] = useState(/** @type {string | null} */ (null));
    const [password, setPassword] = useState('');
    // Until the box is clicked, an existing user keeps its flag.
    const [admin, setAdmin] = useState(/** @type {boolean | undefined} */ (undefined));
    const isAdmin = admin ?? (!isNew && users.some((user) => user.name === name && user.admin));
    const run = async () => {
        try {
            await call('PUT', `v1/users/${path(name)}`, { body: { password, admin, create_only: isNew } }).finally(changed);
        } catch (error) {
            if (!(isNew && error instanceof ApiError && error.status === 409)) throw error;
            setTaken(name);
            return '';
        }
    };
    const changeInstead = () => {
        setNew(false);
        setAdmin(undefined);
    };
    return html`<${Action} title=${isNew ? 'New user' : 'Change user'} action=${isNew ? 'Create' : 'Save'} run=${run} close=${close} disabled=${name === '' || password === ''}>
        <${Field} label="Name" value=${typedName} set=${setName} disabled=${!isNew} autofocus autocomplete="off" />
        <${Field} label="New password" type="password" value=${password} set=${setPassword} autocomplete="new-password" />
        <label class="check"><input type="checkbox" checked=${isAdmin} onChange=${() => setAdmin(!isAdmin)} />Administrator (all permissions)</label>
        ${isNew && taken === name && html`<${NameTaken} what="user" offer="Change this user instead" accept=${changeInstead} />`}
    </${Action}>`;
}

function NewRule({ close, changed }) {
    const [rule, setRule] = useState({
        principal: 'User:',
        host: '*',
        operation: 'read',
        resource: 'topic',
        name: '',
        is_prefix: false,
        permission: 'allow',
    });
    const set = (/** @type {string} */ field) => (/** @type {string} */ value) => setRule({ ...rule, [field]: value });
    const setResource = (/** @type {string} */ resource) => {
        const operation = OPERATIONS[resource].includes(rule.operation) ? rule.operation : OPERATIONS[resource][0];
        setRule({ ...rule, resource, operation });
    };
    // The table shows a prefix as `orders*`.
    const setName = (/** @type {string} */ name) => setRule(/.\*\s*$/.test(name) ? { ...rule, name: name.trim().slice(0, -1), is_prefix: true } : { ...rule, name });
    const operations = Object.fromEntries(OPERATIONS[rule.resource].map((name) => [name, name]));
    const run = async () => {
        const name = rule.resource === 'cluster' ? 'kafka-cluster' : rule.name.trim();
        // The field starts with `User:`, and the tables show a user with or without it.
        const typed = rule.principal.trim().replace(/^User:\s*(?=User:|Role:)/, '');
        const principal = typed.includes(':') ? typed.replace(/:\s+/, ':') : `User:${typed}`;
        const host = rule.host.trim().replace(/^anywhere$/, '*');
        await call('POST', 'v1/acls', { body: { add: [{ ...rule, name, principal, host }] } });
        changed();
    };
    return html`<${Action} title="New ACL" action="Add" run=${run} close=${close} disabled=${rule.resource !== 'cluster' && rule.name === ''}>
        <div class="row"><${Field} label="Principal: User:NAME, Role:NAME, or User:*" value=${rule.principal} set=${set('principal')} autocomplete="off" />
            <${Field} label="Host" value=${rule.host} set=${set('host')} /></div>
        <div class="row"><${Field} label="Permission" value=${rule.permission} set=${set('permission')} options=${{ allow: 'allow', deny: 'deny' }} />
            <${Field} label="Operation" value=${rule.operation} set=${set('operation')} options=${operations} key=${rule.resource} /></div>
        <div class="row"><${Field} label="Resource type" value=${rule.resource} set=${setResource} options=${RESOURCES} />
            <${Field} label="Resource name" value=${rule.name} set=${setName} disabled=${rule.resource === 'cluster'} autocomplete="off" />
            <${Field} label="Pattern type" value=${rule.is_prefix ? 'prefix' : 'whole'} set=${(value) => setRule({ ...rule, is_prefix: value === 'prefix' })} options=${{ whole: 'literal', prefix: 'prefixed' }} /></div>
    </${Action}>`;
}

export default function Security({ may }) {
    const mayAlter = mayWrite && may.cluster('alter');
    const users = useLive('v1/users', 10_000);
    const rules = useLive('v1/acls', 10_000);
    const quotas = useLive(may.cluster('describe-configs') ? 'v1/quotas' : null, 10_000);
    const [shown, show] = useState(/** @type {any} */ (null));
    const close = () => show(null);
    if (!users.data) return html`<h1>Security</h1><${Empty} live=${users} />`;
    const isOpen = users.data.users.length === 0;
    const removeUser = async () => {
        await call('DELETE', `v1/users/${path(shown.user)}`);
        users.reload();
    };
    const removeRule = async () => {
        await call('POST', 'v1/acls', { body: { remove: [shown.rule] } });
        rules.reload();
    };
    const remove = (/** @type {any} */ what, /** @type {string} */ label) =>
        html`<button class="plain" aria-label=${label} onClick=${() => show(what)}>Remove</button>`;
    const last = (/** @type {(row: any) => any} */ of) => (mayAlter ? [{ name: 'Actions', of }] : []);
    const userColumns = [
        {
            name: 'User',
            of: (user) => html`<bdi>${user.name}</bdi>${user.admin ? html` <${Pill} tone="warn">administrator</${Pill}>` : ''}`,
            sort: (user) => user.name,
        },
        { name: 'Roles', of: (user) => user.roles.join(', ') || '–', sort: (user) => user.roles.join(' ') },
        {
            name: 'Authentication',
            of: (user) => user.mechanisms.join(', ') || 'certificate or token',
            sort: (user) => user.mechanisms.join(' '),
        },
        { name: 'Tokens', of: (user) => user.tokens.map((/** @type {any} */ token) => token.name).join(', ') || '–' },
        ...last(
            (user) => html`<button class="plain" aria-label=${`Change user ${user.name}`} onClick=${() => show({ existing: user.name })}>Change</button>
                ${' '}${remove({ user: user.name }, `Remove user ${user.name}`)}`,
        ),
    ];
    const ruleColumns = [
        { name: 'Principal', of: (rule) => html`<bdi>${rule.principal}</bdi>`, sort: (rule) => rule.principal },
        { name: 'Host', of: (rule) => (rule.host === '*' ? 'anywhere' : rule.host), sort: (rule) => rule.host },
        {
            name: 'Permission',
            of: (rule) =>
                html`<span class=${rule.permission === 'deny' ? 'bad' : 'good'}>${rule.permission}</span>`,
            sort: (rule) => rule.permission,
        },
        { name: 'Operation', of: (rule) => rule.operation, sort: (rule) => rule.operation },
        {
            name: 'Resource',
            of: (rule) => html`${rule.resource} <bdi class="mono">${rule.name}${rule.is_prefix ? '*' : ''}</bdi>`,
            sort: (rule) => `${rule.resource} ${rule.name}`,
        },
        ...last((rule) => remove({ rule }, `Remove the ACL of ${rule.principal} on ${rule.name}`)),
    ];
    const limit = (/** @type {string} */ field) => (/** @type {any} */ quota) =>
        quota[field] ? `${size(quota[field])}/s` : 'none';
    const rate = (/** @type {string} */ field, /** @type {string} */ unit) => (/** @type {any} */ quota) =>
        quota[field] ? `${quota[field]}${unit}` : 'none';
    const quotaColumns = [
        { name: 'User', of: (quota) => quota.user ?? 'any' },
        { name: 'Client', of: (quota) => quota.client_id ?? 'any' },
        { name: 'Address', of: (quota) => quota.ip ?? 'any' },
        { name: 'Produce rate', number: true, of: limit('produce_bytes_per_second') },
        { name: 'Fetch rate', number: true, of: limit('fetch_bytes_per_second') },
        { name: 'Request time', number: true, of: rate('request_percentage', ' %') },
        { name: 'Partition changes', number: true, of: rate('controller_mutation_rate', '/s') },
        { name: 'Connections', number: true, of: rate('connection_creation_rate', '/s') },
    ];
    const ruleKey = (/** @type {Rule} */ rule) => JSON.stringify(rule);
    return html`
        <div class="head"><h1>Security</h1></div>
        ${isOpen && html`<p class="notice">There are no users. Unless this node was started with <code>--secure</code>, any client that can reach it has full access.</p>`}
        <section class="fields"><div class="head"><h2>Users</h2>${mayAlter && html`<div class="end"><button onClick=${() => show('user')}>New user …</button></div>`}</div>
            <${Failure} error=${users.error} />
            ${!isOpen && html`<${Table} label="Users" columns=${userColumns} rows=${users.data.users} keyOf=${(user) => user.name} />`}</section>
        <section class="fields"><div class="head"><h2>ACLs</h2>${mayAlter && html`<div class="end"><button onClick=${() => show('rule')}>New ACL …</button></div>`}</div>
            ${
                rules.data?.rules.length > 0
                    ? html`<${Table} label="ACLs" columns=${ruleColumns} rows=${rules.data.rules} keyOf=${ruleKey} />`
                    : html`<${Empty} live=${rules}>There are no ACLs, so users who are not administrators have no permissions.</${Empty}>`
            }</section>
        <section class="fields" hidden=${!may.cluster('describe-configs')}><h2>Quotas</h2>
            ${
                quotas.data?.quotas.length > 0
                    ? html`<${Table} label="Quotas" columns=${quotaColumns} rows=${quotas.data.quotas} keyOf=${JSON.stringify} />`
                    : html`<${Empty} live=${quotas}>There are no quotas, so clients are not throttled.</${Empty}>`
            }</section>
        ${(shown === 'user' || shown?.existing) && html`<${User} existing=${shown.existing} users=${users.data.users} close=${close} changed=${users.reload} />`}
        ${shown === 'rule' && html`<${NewRule} close=${close} changed=${rules.reload} />`}
        ${
            shown?.user &&
            html`<${Action} title=${`Remove user ${shown.user}?`} action="Remove" danger name=${shown.user} run=${removeUser} close=${close}>
            <p>The user's sessions end immediately, and their tokens, ACLs and quotas are deleted too.</p></${Action}>`
        }
        ${
            shown?.rule &&
            html`<${Action} title="Remove this ACL?" action="Remove" danger run=${removeRule} close=${close}>
            <p>${shown.rule.principal} is ${shown.rule.permission === 'deny' ? 'forbidden' : 'allowed'} to ${shown.rule.operation} on ${shown.rule.resource} ${shown.rule.name}.</p></${Action}>`
        }`;
}
