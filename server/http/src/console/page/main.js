// @ts-check
/** The frame around every page: where to go, how the cluster is, and who is logged in. */

import { call, isLoggedIn, logIn, mayWrite, onRefused } from './api.js';
import { Failover, THEME } from './failover.js';
import { plural, time } from './format.js';
import { lacksQuorum } from './health.js';
import { html, render, useEffect, useState } from './html.js';
import { useLaggingPolls, useLive } from './live.js';
import { Action, Dialog, Empty, Field } from './parts.js';
import { Denied, usePermissions } from './permissions.js';
import { go, href, useRoute } from './route.js';

/** The pages: what the keyboard calls each, its name, and its module, which is loaded when it is first seen. A page
 * that `describesCluster` requires Describe on the cluster, and one that `describesIds` is listed for users who may describe
 * a transactional id.
 * @type {Record<string, { key: string, name: string, describesCluster?: boolean, describesIds?: boolean, load: () => Promise<any> }>} */
const PAGES = {
    overview: { key: 'o', name: 'Overview', describesCluster: true, load: () => import('./pages/overview.js') },
    topics: { key: 't', name: 'Topics', load: () => import('./pages/topics.js') },
    schemas: { key: 'r', name: 'Schemas', load: () => import('./pages/schemas.js') },
    groups: { key: 'c', name: 'Consumer groups', load: () => import('./pages/groups.js') },
    queues: { key: 'q', name: 'Queues', load: () => import('./pages/queues.js') },
    transactions: { key: 'x', name: 'Transactions', describesIds: true, load: () => import('./pages/transactions.js') },
    brokers: { key: 'b', name: 'Brokers', load: () => import('./pages/brokers.js') },
    moves: { key: 'm', name: 'Moves', describesCluster: true, load: () => import('./pages/moves.js') },
    timeline: { key: 'l', name: 'Timeline', describesCluster: true, load: () => import('./pages/timeline.js') },
    security: { key: 's', name: 'Security', describesCluster: true, load: () => import('./pages/security.js') },
    api: { key: 'a', name: 'API', load: () => import('./pages/api.js') },
};
/** The name of the cluster that the node was given for its console, if it was. */
const NAME = document.title === 'Ottla' ? '' : document.title;

/** Returns the pages that the user may open, each with its name in the address.
 * @param {import('./permissions.js').Permissions} may */
const permittedPages = (may) =>
    Object.entries(PAGES).filter(
        ([, page]) => (!page.describesCluster || may.cluster('describe')) && (!page.describesIds || may.anyTransactionalId('describe')),
    );

function Page({ name, route, cluster, health, may }) {
    const page = Object.hasOwn(PAGES, name) ? PAGES[name] : undefined;
    const [loaded, setLoaded] = useState(
        /** @type {{ page: unknown, view: any, error: Error | null }} */ ({ page: null, view: null, error: null }),
    );
    useEffect(() => {
        if (!page) return;
        const place = [...route.parts.slice(1, 2), page.name, NAME || 'Ottla'];
        document.title = place.join(' · ');
        page.load().then(
            (module) => setLoaded({ page, view: module.default, error: null }),
            (error) => setLoaded({ page, view: null, error }),
        );
    }, [page, route.parts[1]]);
    if (!page) return html`<${Empty}>There is no page ${location.hash}</${Empty}>`;
    if (page.describesCluster && !may.cluster('describe')) return html`<h1>${page.name}</h1><${Denied} needs="Describe on the cluster" />`;
    if (loaded.page !== page) return html`<${Empty}>Loading …</${Empty}>`;
    // A browser does not repeat a failed import until the document is reloaded.
    if (loaded.error) return html`<p class="notice bad" role="alert">This page could not be loaded: ${loaded.error.message} <button onClick=${() => location.reload()}>Reload</button></p>`;
    return html`<${loaded.view} route=${route} cluster=${cluster} health=${health} may=${may} />`;
}

/** Returns the login that the two fields mean. A pasted token can come with quotes, white space or its scheme, and in either field.
 * @param {string} user @param {string} secret @returns {{ user: string, password: string } | { token: string }} */
function loginOf(user, secret) {
    if (user.trim() !== '' && secret !== '') return { user, password: secret };
    const token = (secret || user).trim().replace(/^["'“](.*)["'”]$/s, '$1').replace(/^(authorization:\s*)?bearer\s+/i, '').replace(/\s/g, '');
    // Ottla's own tokens have this prefix, and those of an identity provider are JWTs.
    if (!/^ottla_|^ey.*\..*\./.test(token)) throw new Error('Enter both a user and a password, or a token, which starts with ottla_ or is a JWT.');
    const [stray] = /[^\w.~+/=-]/u.exec(token) ?? [];
    if (stray) throw new Error(`A token cannot contain “${stray}”. Copy it again, and in full.`);
    return { token };
}

/** Adds to a refusal what the broker cannot know.
 * @param {Error} error @param {string} user @param {string} password @returns {Error} */
function explainRefusal(error, user, password) {
    if (user.trim() === '' || password === '') return error;
    let cause = '';
    if (user !== user.trim() || password !== password.trim()) cause = 'The user or the password starts or ends with a space.';
    if (/ottla_|\bey.*\..*\./.test(password)) cause = 'To log in with a token, leave the user empty.';
    return cause === '' ? error : new Error(`${error.message}. ${cause}`, { cause: error });
}

function Login({ close }) {
    const [user, setUser] = useState('');
    const [password, setPassword] = useState('');
    const run = async () => {
        logIn(loginOf(user, password));
        try {
            await call('GET', 'v1/brokers');
        } catch (error) {
            logIn(null);
            throw explainRefusal(/** @type {Error} */ (error), user, password);
        }
        location.reload();
    };
    return html`<${Action} title="Log in" action="Log in" run=${run} close=${close} disabled=${user === '' && password === ''}>
        <${Field} label="User (leave empty to use a token)" value=${user} set=${setUser} autocomplete="username" autofocus />
        <${Field} label="Password or token" value=${password} set=${setPassword} type="password" autocomplete="current-password" />
        <p class="faint">Your credentials are kept until you close this tab.</p>
    </${Action}>`;
}

function Help({ may, close }) {
    const keys = [
        ['/', 'Focus the filter or the search box'],
        ...permittedPages(may).map(([, { key, name }]) => [`g ${key}`, name]),
        ['?', 'Show this list'],
    ];
    return html`<${Dialog} title="Keyboard shortcuts" close=${close}>
        <dl class="pairs">${keys.map(([key, what]) => html`<dt><kbd>${key}</kbd></dt><dd>${what}</dd>`)}</dl>
        <form method="dialog" class="end"><button>Close</button></form>
    </${Dialog}>`;
}

function useKeys(showHelp) {
    useEffect(() => {
        let before = '';
        const pressed = (/** @type {KeyboardEvent} */ event) => {
            const at = /** @type {HTMLElement} */ (event.target);
            if (event.ctrlKey || event.metaKey || event.altKey || at.closest('input, textarea, select, dialog')) return;
            const page = Object.entries(PAGES).find(([, { key }]) => before === 'g' && key === event.key);
            const filter = /** @type {HTMLElement | null} */ (document.querySelector('[data-search]'));
            if (page) go(href([page[0]]));
            if (event.key === '?') showHelp();
            if (event.key === '/' && filter) {
                event.preventDefault();
                filter.focus();
            }
            before = event.key;
        };
        addEventListener('keydown', pressed);
        return () => removeEventListener('keydown', pressed);
    }, []);
}

function Theme() {
    const [theme, setTheme] = useState(() => localStorage.getItem(THEME) ?? '');
    useEffect(() => {
        document.documentElement.dataset.theme = theme;
        localStorage.setItem(THEME, theme);
    }, [theme]);
    const isDark = theme === '' ? matchMedia('(prefers-color-scheme: dark)').matches : theme === 'dark';
    return html`<button class="plain" onClick=${() => setTheme(isDark ? 'light' : 'dark')}>${isDark ? 'Light' : 'Dark'}</button>`;
}

function Health({ health }) {
    if (health.error?.status === 401) return html`<span class="faint">Not logged in</span>`;
    if (health.error) return html`<span class="bad">No response</span>`;
    if (!health.data) return html`<span class="faint">…</span>`;
    const { healthy, reasons, warnings } = health.data;
    if (!healthy) return html`<span class="bad">${plural(reasons.length, 'problem')}</span>`;
    return warnings.length > 0
        ? html`<span class="warn">${plural(warnings.length, 'warning')}</span>`
        : html`<span class="good">Healthy</span>`;
}

/** Says that a part of the page is old or missing, whichever part it is. */
function Staleness() {
    const polls = useLaggingPolls();
    const times = polls.filter((at) => at !== null);
    if (times.length > 0) return html`<p class="notice">Part of this page could not be refreshed, and is as of ${time(Math.min(...times))}.</p>`;
    return polls.length > 0 && html`<p class="notice">Part of this page could not be loaded.</p>`;
}

function Frame() {
    const route = useRoute();
    const cluster = useLive('v1/cluster', 3000);
    const may = usePermissions();
    const health = useLive(may.cluster('describe') ? 'v1/cluster/health' : null, 5000);
    const [shown, show] = useState(/** @type {'login' | 'help' | null} */ (null));
    useKeys(() => show('help'));
    // Asked once; who does not log in then finds the button.
    const [isRefused, setRefused] = useState(false);
    useEffect(() => onRefused(() => setRefused(true)), []);
    useEffect(() => {
        if (isRefused) show('login');
    }, [isRefused]);
    const close = () => show(null);
    const requested = route.parts[0] ?? 'overview';
    const here = requested === 'overview' && !may.cluster('describe') ? 'topics' : requested;
    const links = (may.isLoaded ? permittedPages(may) : []).map(
        ([page, { name }]) =>
            html`<li><a href=${href([page])} aria-current=${page === here ? 'page' : undefined}>${name}</a></li>`,
    );
    const logOut = () => {
        logIn(null);
        location.reload();
    };
    return html`<div class="frame">
        <header class="side">
            <a class="brand" href="#/"><img src="console/icon.svg" alt="" />Ottla</a>
            ${NAME && html`<div class="environment">${NAME}</div>`}
            <nav aria-label="Pages"><ul>${links}</ul></nav>
            <div class="foot">
                ${may.cluster('describe') && html`<a href="#/overview" class="pill"><span class="unseen">Cluster health: </span><${Health} health=${health} /></a>`}
                ${may.user !== null && html`<span class="user"><span class="faint">User</span> <bdi>${may.user}</bdi></span>`}
                ${!mayWrite && html`<span class="pill faint">read-only</span>`}
                <${Theme} />
                <button class="plain optional" onClick=${() => show('help')}>Shortcuts</button>
                ${isRefused && html`<button class="plain" onClick=${() => show('login')}>Log in</button>`}
                ${isLoggedIn() && html`<button class="plain" onClick=${logOut}>Log out</button>`}
            </div>
        </header>
        <main>
            <${Failover} cluster=${cluster.data} error=${isRefused ? null : cluster.error} />
            <${Staleness} />
            ${lacksQuorum(cluster.data) && !cluster.error && here !== 'overview' && html`<p class="notice bad" role="alert">The cluster has no quorum, so rates and consumer lag are unknown and changes will fail.</p>`}
            ${
                may.isLoaded || here === 'api'
                    ? html`<${Page} name=${here} route=${route} cluster=${cluster.data} health=${health} may=${may} />`
                    : html`<${Empty}>${isRefused ? 'Log in to use this console.' : 'Loading …'}</${Empty}>`
            }
        </main>
        ${shown === 'login' && html`<${Login} close=${close} />`}
        ${shown === 'help' && html`<${Help} may=${may} close=${close} />`}
    </div>`;
}

const app = /** @type {HTMLElement} */ (document.getElementById('app'));
render(html`<${Frame} />`, app);
