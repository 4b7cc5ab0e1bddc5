// @ts-check
/* global self */
/** A worker that probes nodes for `failover.js`. Unlike the page, it may contact other hosts, and
 * it cannot read the login. */

const TIMEOUT_MS = 3000;

/** `isUp` is also true for an older node, or a proxy that requires a login.
 * @param {string} url @returns {Promise<import('./failover.js').Probed>} */
async function probe(url) {
    try {
        const signal = AbortSignal.timeout(TIMEOUT_MS);
        const response = await fetch(url, { credentials: 'omit', redirect: 'manual', signal });
        return { ...(await response.json().catch(() => ({}))), isUp: response.status < 500 };
    } catch {
        return { isUp: false };
    }
}

self.onmessage = async (/** @type {MessageEvent<string>} */ { data, ports }) => ports[0].postMessage(await probe(data));
