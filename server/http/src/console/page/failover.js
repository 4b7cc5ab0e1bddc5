// @ts-check
/* global document, history, location, Worker */
/** Continues at another node when the one that served the console fails.
 *
 * The browser navigates to the other node, so requests stay same-origin and the login stays behind.
 * A node is a candidate only if it confirms the cluster's id at its advertised address. */

import { connection, mayWrite } from './api.js';
import { lacksQuorum } from './health.js';
import { html, useEffect, useRef, useState } from './html.js';

const CHECK_EVERY_MS = 1000;
/** The time without a response after which the node is probed. The page polls every 3 s. */
const SILENCE_MS = 4000;
/** The number of consecutive failed probes after which the node counts as down. */
const FAILURES_MAX = 2;
/** The maximum number of other nodes that are probed at a time. */
const CANDIDATES_MAX = 8;
/** The time after which a worker that could not be loaded is replaced. */
const WORKER_TIMEOUT_MS = 10_000;
export const THEME = 'ottla-theme';

/** @typedef {{ id: number, http: string }} Broker
 * @typedef {{ cluster_id: string, node: number, controller: number | null, brokers: Broker[] }} Cluster
 * @typedef {{ isUp: boolean, node?: number, has_quorum?: boolean, read_only?: boolean }} Probed
 * @typedef {Probed & { base: string }} Standby
 * @typedef {{ kind: 'up' | 'down' | 'no-quorum' | 'replaced', standby?: Standby }} Status */

// It cannot be loaded once the node is down.
let worker = startWorker();

/** @returns {Worker} */
function startWorker() {
    const started = new Worker('console/probe.js');
    started.onerror = () => setTimeout(() => (worker = startWorker()), WORKER_TIMEOUT_MS);
    return started;
}

/** @param {string} base @param {Cluster} cluster @returns {Promise<Probed>} */
function probe(base, cluster) {
    const { port1, port2 } = new MessageChannel();
    worker.postMessage(new URL(`console/standby?cluster=${cluster.cluster_id}`, base).href, [port2]);
    return new Promise((resolve) => {
        port1.onmessage = ({ data }) => resolve(data);
        setTimeout(() => resolve({ isUp: false }), WORKER_TIMEOUT_MS);
    }).finally(() => port1.close());
}

/** Keeps the page's scheme, so that HTTPS never falls back to HTTP.
 * @param {Broker | undefined} broker @returns {URL | undefined} */
function urlOf(broker) {
    const url = `${location.protocol}//${broker?.http}/`;
    return broker && URL.canParse(url) ? new URL(url) : undefined;
}

/** Returns another node of the cluster, preferably one with a quorum.
 * @param {Cluster} cluster @param {number} round @returns {Promise<Standby | undefined>} */
async function findStandby(cluster, round) {
    const others = cluster.brokers.filter(({ id }) => id !== cluster.node);
    const first = (round % Math.ceil(others.length / CANDIDATES_MAX)) * CANDIDATES_MAX;
    const probes = others.slice(first, first + CANDIDATES_MAX).map(async (broker) => {
        const base = urlOf(broker)?.href;
        const probed = base === undefined ? undefined : { ...(await probe(base, cluster)), base };
        return probed?.node === broker.id ? [probed] : [];
    });
    const found = (await Promise.all(probes)).flat();
    return found.find((it) => it.has_quorum) ?? found[0];
}

/** Returns whether the page's address appears to be the node's own, and not that of a proxy.
 * @param {Cluster} cluster @returns {boolean} */
const isDirect = (cluster) => location.pathname === '/' && urlOf(cluster.brokers.find(({ id }) => id === cluster.node))?.port === location.port;

/** Returns the address of the current view at another node, which checks `cluster_id` again.
 * @param {Standby} standby @param {Cluster} cluster @returns {string} */
function addressAt(standby, cluster) {
    const query = { left: String(cluster.node), theme: localStorage.getItem(THEME) ?? '', cluster_id: cluster.cluster_id };
    return `${standby.base}?${new URLSearchParams(query)}${location.hash}`;
}

/** Applies and removes the parameters of `addressAt`. Returns the broker that was left, if any.
 * @returns {string | null} */
function arrive() {
    const query = new URLSearchParams(location.search);
    if (!/^\d+$/.test(query.get('left') ?? '')) return null;
    const theme = query.get('theme');
    if (theme === 'light' || theme === 'dark') localStorage.setItem(THEME, theme);
    history.replaceState(null, '', `${location.pathname}${location.hash}`);
    return query.get('left');
}

const LEFT = arrive();

/** Watches the node, and leaves it if it is down and nothing is lost by leaving.
 * @param {Cluster | null} latest @returns {Status} */
function useFailover(latest) {
    const [status, setStatus] = useState(/** @type {Status} */ ({ kind: 'up' }));
    const known = useRef({ cluster: latest, isProxied: false }).current;
    if (latest) known.isProxied ||= !isDirect(latest) || latest.node !== (known.cluster ?? latest).node;
    known.cluster = latest;
    useEffect(() => {
        let [failures, round] = [0, 0];
        const isSilent = () => performance.now() - connection.heardAt > SILENCE_MS;
        /** @param {Cluster} cluster @returns {Promise<Status>} */
        const examine = async (cluster) => {
            if (connection.isOtherCluster) return { kind: 'replaced', standby: await findStandby(cluster, round++) };
            failures = isSilent() && !(await probe(location.href, cluster)).isUp ? failures + 1 : 0;
            if (failures < FAILURES_MAX && !lacksQuorum(cluster)) return { kind: 'up' };
            const standby = await findStandby(cluster, round++);
            if (failures >= FAILURES_MAX && isSilent()) return { kind: 'down', standby };
            return { kind: lacksQuorum(cluster) ? 'no-quorum' : 'up', standby };
        };
        const check = async () => {
            const { cluster } = known;
            if (cluster && !document.hidden) {
                const { kind, standby } = await examine(cluster);
                setStatus({ kind, standby });
                // A dialog holds input or the outcome of a change. A proxy finds a node by itself.
                const mayLeave = !known.isProxied && !document.querySelector('dialog[open]') && (mayWrite || standby?.read_only);
                if (kind === 'down' && standby && mayLeave) return location.replace(addressAt(standby, cluster));
            }
            setTimeout(check, CHECK_EVERY_MS);
        };
        check();
    }, []);
    return status;
}

/** The notices about the node that serves the console. It lives as long as the page.
 * @param {{ cluster: Cluster | null, error: Error | null }} props the result of the last poll */
export function Failover({ cluster, error }) {
    const { kind, standby } = useFailover(cluster);
    const [left, setLeft] = useState(LEFT);
    const link = cluster && standby && html` <a href=${addressAt(standby, cluster)}>Continue at broker ${standby.node}</a>`;
    if (kind === 'replaced') {
        return html`<p class="notice bad" role="alert">This address now leads to another cluster, so this page is out of date. Reload it to open that cluster.${link}</p>`;
    }
    if (cluster && (kind === 'down' || error)) {
        const advice = kind === 'down' && (link || ' No other broker confirmed that it can take over.');
        return html`<p class="notice bad" role="alert">Broker ${cluster.node}, which serves this console, is not responding. This page may be out of date.${advice}</p>`;
    }
    if (kind === 'no-quorum' && standby?.has_quorum) {
        return html`<p class="notice bad" role="alert">Broker ${cluster?.node}, which serves this console, is cut off from the brokers that have a quorum.${link}</p>`;
    }
    return left && html`<p class="notice">Broker ${left} was unavailable, so the console moved to ${location.host}. <button class="plain" onClick=${() => setLeft(null)}>Dismiss</button></p>`;
}
