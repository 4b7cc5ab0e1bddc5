// @ts-check
/** Values that are asked for again and again, while somebody looks. */

import { ApiError, get } from './api.js';
import { useEffect, useRef, useState } from './html.js';

/** The most time between two tries of what fails, in milliseconds. */
const PATIENCE_MAX = 15_000;
/** The time without a response after which the previous one counts as out of date, in milliseconds. */
const OVERDUE_MS = 10_000;

/** The polls of the current page that fail or are overdue, each with the time of the data that it still shows, or null without data.
 * @type {Map<object, number | null>} */
const lagging = new Map();
let onLagging = () => {};

/** Returns those times. Only the frame calls this, so that no page has to report its own polls.
 * @returns {(number | null)[]} */
export function useLaggingPolls() {
    const [times, setTimes] = useState(/** @type {(number | null)[]} */ ([]));
    onLagging = () => setTimes([...lagging.values()]);
    return times;
}

/** @template T
 * @typedef {{ data: T | null, at: number, error: Error | null, reload: () => void }} Live */

/** What a path answers, asked for every so often, and when it did, in milliseconds. The last answer stays while the next fails.
 * @param {string | null} url what to ask for; nothing while it is null
 * @param {number} everyMs
 * @param {number} soonMs how long to wait for the second answer, of a page that needs two to tell a rate
 * @returns {Live<any>} */
export function useLive(url, everyMs, soonMs = everyMs) {
    const [state, setState] = useState(
        /** @type {{ url: string | null, data: any, at: number, error: Error | null }} */ ({
            url,
            data: null,
            at: 0,
            error: null,
        }),
    );
    const ask = useRef(() => {});
    useEffect(() => {
        if (url === null) return;
        const ended = new AbortController();
        let timer = 0;
        let failures = 0;
        let rounds = 0;
        /** @type {number | null} */
        let loadedAt = null;
        const setLagging = (/** @type {boolean} */ isLagging) => {
            if (isLagging ? lagging.set(ended, loadedAt) : lagging.delete(ended)) onLagging();
        };
        const round = async () => {
            clearTimeout(timer);
            // Nobody looks: what is there by then is asked for once somebody does.
            if (document.hidden) return;
            // A response that a later round has overtaken must not replace that round's.
            const mine = ++rounds;
            const isObsolete = () => ended.signal.aborted || mine !== rounds;
            timer = setTimeout(() => setLagging(true), OVERDUE_MS);
            let wait = everyMs;
            try {
                const data = await get(url, ended.signal);
                if (isObsolete()) return;
                failures = 0;
                if (loadedAt === null) wait = soonMs;
                loadedAt = Date.now();
                setLagging(false);
                setState({ url, data, at: performance.now(), error: null });
            } catch (error) {
                if (isObsolete()) return;
                // A first request that is refused has its answer: the thing does not exist, or the user may not see it.
                setLagging(loadedAt !== null || !(error instanceof ApiError && error.status < 500));
                failures += 1;
                wait = Math.min(PATIENCE_MAX, everyMs * 2 ** (failures - 1));
                // The answer of another URL must not pass for this one's.
                setState((before) => ({ ...before, url, data: before.url === url ? before.data : null, error: /** @type {Error} */ (error) }));
            }
            clearTimeout(timer);
            timer = setTimeout(round, wait);
        };
        ask.current = round;
        round();
        document.addEventListener('visibilitychange', round);
        return () => {
            ended.abort();
            setLagging(false);
            clearTimeout(timer);
            document.removeEventListener('visibilitychange', round);
        };
    }, [url, everyMs, soonMs]);
    const isOf = state.url === url;
    return { data: isOf ? state.data : null, at: state.at, error: isOf ? state.error : null, reload: () => ask.current() };
}

/** The value of the render before, that something is compared with.
 * @template T @param {T} value @returns {T | null} */
export function usePrevious(value) {
    const kept = useRef(/** @type {{ now: T | null, before: T | null }} */ ({ now: null, before: null }));
    if (kept.current.now !== value) kept.current = { now: value, before: kept.current.now };
    return kept.current.before;
}
