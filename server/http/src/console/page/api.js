// @ts-check
/** Requests to the node that served this page, and the login that they carry. */

import { parse } from './json.js';

/** The error of an answer: its message names the thing and the limit. */
export class ApiError extends Error {
    /** @param {number} status @param {string} message @param {boolean} retriable */
    constructor(status, message, retriable) {
        super(message);
        this.status = status;
        this.retriable = retriable;
    }
}

/** The connection failed before the response was complete. */
export class NoResponse extends Error {
    /** @param {string} [method] */
    constructor(method = 'GET') {
        super(`The node did not respond.${method === 'GET' ? '' : ' The change may or may not have been made.'}`);
    }
}

/** The pause before a read is repeated, and the number of attempts. */
export const [RETRY_MS, ATTEMPTS_MAX] = [1000, 5];

/** When the node last responded, and the cluster of its first response. Later requests name that
 * cluster, so that another one refuses them if a port forward changes. */
export const connection = { heardAt: 0, cluster: '*', isOtherCluster: false };

const LOGIN = 'ottla-login';
/** @type {Set<() => void>} */
const refused = new Set();

/** Whether this console may change something: `--console read-only` says no. */
export const mayWrite = document.documentElement.dataset.access !== 'read-only';

/** Calls back when a request was refused because nobody has logged in.
 * @param {() => void} callback @returns {() => void} */
export function onRefused(callback) {
    refused.add(callback);
    return () => refused.delete(callback);
}

/** Keeps a login until the tab is closed; `null` forgets it.
 * @param {{ user: string, password: string } | { token: string } | null} login */
export function logIn(login) {
    if (login === null) {
        sessionStorage.removeItem(LOGIN);
    } else if ('token' in login) {
        sessionStorage.setItem(LOGIN, `Bearer ${login.token}`);
    } else {
        const bytes = new TextEncoder().encode(`${login.user}:${login.password}`);
        sessionStorage.setItem(LOGIN, `Basic ${toBase64(bytes)}`);
    }
}

/** Whether somebody has logged in here. */
export const isLoggedIn = () => sessionStorage.getItem(LOGIN) !== null;

/** @param {Uint8Array} bytes */
export function toBase64(bytes) {
    let text = '';
    for (const byte of bytes) text += String.fromCharCode(byte);
    return btoa(text);
}

/** @param {string} text @returns {Uint8Array} */
export function fromBase64(text) {
    return Uint8Array.from(atob(text), (letter) => letter.charCodeAt(0));
}

/** A path from its parts, each escaped.
 * @param {...(string | number)} parts */
export const path = (...parts) => parts.map((part) => encodeURIComponent(part)).join('/');

/** @param {string} method @returns {(error: Error) => never} */
const lost = (method) => (error) => {
    throw error instanceof TypeError ? new NoResponse(method) : error;
};

/** Returns whether another node behind the same address may succeed.
 * @param {unknown} error @returns {boolean} */
export const isTransient = (error) => error instanceof NoResponse || (error instanceof ApiError && error.status >= 502);

/** Returns whether a request that failed may have made its change nevertheless.
 * @param {unknown} error @returns {boolean} */
export const isOutcomeUnknown = (error) => error instanceof NoResponse || (error instanceof ApiError && error.status >= 500);

/** Returns a new value for the `Idempotency-Key` header. `randomUUID` is missing on pages that are served over plain HTTP. */
export const newIdempotencyKey = () => crypto.getRandomValues(new Uint32Array(4)).join('-');

/** Repeats a read whose connection fails, since a proxy may have switched to another node.
 * @template T @param {() => Promise<T>} read @param {AbortSignal} [signal] @returns {Promise<T>} */
export async function retrying(read, signal) {
    for (let attempt = 1; ; attempt += 1) {
        try {
            return await read();
        } catch (error) {
            if (!(error instanceof NoResponse) || attempt === ATTEMPTS_MAX || signal?.aborted) throw error;
        }
        await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
}

/** @param {string} method @param {string} url
 * @param {{ body?: unknown, headers?: Record<string, string>, signal?: AbortSignal }} [options]
 * @returns {Promise<Response>} */
async function send(method, url, options = {}) {
    /** @type {Record<string, string>} */
    const headers = { 'x-ottla-console': '1', 'cluster-id': connection.cluster, ...options.headers };
    const login = sessionStorage.getItem(LOGIN);
    if (login !== null) headers.authorization = login;
    /** @type {RequestInit} */
    const request = { method, headers, signal: options.signal };
    if (options.body !== undefined) {
        headers['content-type'] ??= 'application/json';
        request.body = JSON.stringify(options.body);
    }
    const response = await fetch(url, request).catch(lost(method));
    const cluster = response.headers.get('cluster-id');
    if (cluster !== null) connection.isOtherCluster = cluster === 'other';
    if (cluster !== null && connection.cluster === '*') connection.cluster = cluster;
    if (response.status < 500) connection.heardAt = performance.now();
    if (response.ok) return response;
    if (response.status === 401) for (const callback of refused) callback();
    const body = await response.json().catch(() => ({}));
    const message = body.message ?? `${response.status} ${response.statusText}`;
    throw new ApiError(response.status, message, body.retriable === true);
}

/** Sends a request and reads its JSON; `null` for an empty answer.
 * @param {string} method @param {string} url
 * @param {{ body?: unknown, headers?: Record<string, string>, signal?: AbortSignal }} [options]
 * @returns {Promise<any>} */
export async function call(method, url, options) {
    const response = await send(method, url, options);
    const text = await response.text().catch(lost(method));
    return text === '' ? null : JSON.parse(text);
}

/** @param {string} url @param {AbortSignal} [signal] @returns {Promise<any>} */
export const get = (url, signal) => retrying(() => call('GET', url, { signal, headers: { accept: 'application/json' } }), signal);

/** Reads a page of records. Decoded values can hold integers beyond 2^53, which stay exact.
 * @param {string} url @param {AbortSignal} signal @returns {Promise<any>} */
export async function getRecords(url, signal) {
    const read = async () => (await send('GET', url, { signal, headers: { accept: 'application/json' } })).text().catch(lost('GET'));
    return parse(await retrying(read, signal));
}

/** The bytes of an answer.
 * @param {string} url @returns {Promise<Uint8Array>} */
export async function bytes(url) {
    const response = await send('GET', url, { headers: { accept: 'application/octet-stream' } });
    return new Uint8Array(await response.arrayBuffer());
}

/** Reads a response as it comes, by default as lines of JSON. Each piece has whole lines, without the last line break.
 * @param {string} url @param {AbortSignal} signal @param {(lines: string) => void} take @param {Record<string, string>} [headers] */
export async function stream(url, signal, take, headers) {
    const response = await send('GET', url, { signal, headers: { accept: 'application/x-ndjson', ...headers } });
    const reader = /** @type {ReadableStream<Uint8Array>} */ (response.body).getReader();
    const decoder = new TextDecoder();
    /** @type {string[]} */
    let begun = [];
    for (;;) {
        const { done, value } = await reader.read().catch(lost('GET'));
        if (done || signal.aborted) break;
        const text = decoder.decode(value, { stream: true });
        const end = text.lastIndexOf('\n');
        if (end < 0) {
            begun.push(text);
            continue;
        }
        begun.push(text.slice(0, end));
        take(begun.join(''));
        begun = [text.slice(end + 1)];
    }
}
