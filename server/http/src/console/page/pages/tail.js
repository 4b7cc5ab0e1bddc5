// @ts-check
/** Records as they come. However many there are, the page draws the newest few of each moment and counts the others. */

import { isTransient, path, RETRY_MS, stream } from '../api.js';
import { count, short, time } from '../format.js';
import { html, useEffect, useRef, useState } from '../html.js';
import { parse } from '../json.js';
import { Empty, Failure } from '../parts.js';
import { ExportButtons, RecordList } from './record-list.js';

/** Between two drawings, in milliseconds. */
const DRAW_EVERY_MS = 200;
/** How much of the rate is that of the last moment. */
const SMOOTHING = 0.1;
/** Records that are read at each. */
const READ_MAX = 50;
/** Records that are kept. */
const KEPT_MAX = 300;
/** Partitions that a stream of the node follows. */
const PARTITIONS_MAX = 256;
const CODE_OF_NEWLINE = 10;

/** @param {string} text */
function newlines(text) {
    let found = 0;
    for (let at = 0; at < text.length; at += 1) if (text.charCodeAt(at) === CODE_OF_NEWLINE) found += 1;
    return found;
}

/** The last lines of a text, and how many there are before them.
 * @param {string} text @returns {[string[], number]} */
function last(text) {
    let at = text.length;
    for (let line = 0; line < READ_MAX && at > 0; line += 1) at = text.lastIndexOf('\n', at - 1);
    const cut = Math.max(0, at);
    return [
        text
            .slice(cut)
            .split('\n')
            .filter((line) => line !== ''),
        cut === 0 ? 0 : newlines(text.slice(0, cut)) + 1,
    ];
}

/** Records a second, over the last seconds.
 * @param {number} before @param {number} added since the last drawing */
function smooth(before, added) {
    const next = before + ((1000 * added) / DRAW_EVERY_MS - before) * SMOOTHING;
    return next < 0.05 ? 0 : next;
}

/** @typedef {{ records: any[], came: number, passed: number, rate: number }} Seen */

/** @type {Seen} */
const NOTHING = { records: [], came: 0, passed: 0, rate: 0 };

/** @param {{ topic: any, partition: string, mayProduce: boolean, onlyKey?: string }} props `onlyKey` is in base64url. */
export default function Tail({ topic, partition, mayProduce, onlyKey }) {
    const [seen, setSeen] = useState(NOTHING);
    const [error, setError] = useState(/** @type {Error | null} */ (null));
    const [gap, setGap] = useState(/** @type {{ from: number, to?: number } | null} */ (null));
    const [isPaused, setPaused] = useState(false);
    const paused = useRef(false);
    paused.current = isPaused;
    const places =
        partition === '' ? topic.partitions.slice(0, PARTITIONS_MAX).map((/** @type {any} */ it) => it.partition) : [partition];
    const offsets = places.map((/** @type {number} */ it) => `${it}:latest`).join(',');
    const filter = onlyKey !== undefined && { key: onlyKey, key_encoding: 'base64' };

    useEffect(() => {
        setSeen(NOTHING);
        setError(null);
        setGap(null);
        /** Pieces that came since the last drawing: of more than can be drawn only the last is kept. */
        let [piece, passed, came] = ['', 0, 0];
        let heardAt = Date.now();
        const take = (/** @type {string} */ lines) => {
            heardAt = Date.now();
            const fresh = lines.replace(/^\n+/, '');
            if (fresh === '') return;
            const [kept, before] = last(piece === '' ? fresh : `${piece}\n${fresh}`);
            came += newlines(fresh) + 1;
            passed += before;
            piece = kept.join('\n');
        };
        const draw = () => {
            if (piece === '' && came === 0) {
                setSeen((now) => (now.rate === 0 ? now : { ...now, rate: smooth(now.rate, 0) }));
                return;
            }
            const lines = piece === '' ? [] : piece.split('\n').map((line) => /** @type {any} */ (parse(line)));
            const failed = lines.find((line) => line.error_code);
            if (failed) setError(new Error(failed.message));
            const records = lines.filter((line) => line.offset !== undefined).reverse();
            const [added, skipped] = [came, passed];
            [piece, passed, came] = ['', 0, 0];
            setSeen((now) => ({
                records: paused.current ? now.records : [...records, ...now.records].slice(0, KEPT_MAX),
                came: now.came + added,
                passed: now.passed + (paused.current ? added : skipped),
                rate: smooth(now.rate, added),
            }));
        };
        const timer = setInterval(draw, DRAW_EVERY_MS);
        let following = new AbortController();
        const follow = async () => {
            following.abort();
            // A browser has few connections to a node: a page that nobody looks at leaves its own to others.
            if (document.hidden) return;
            const mine = new AbortController();
            following = mine;
            try {
                await stream(
                    `v1/topics/${path(topic.name)}/records?${new URLSearchParams({ offsets, follow: 'true', decode: 'schema', ...filter })}`,
                    mine.signal,
                    take,
                    () => {
                        setError(null);
                        setGap((before) => before && { to: Date.now(), ...before });
                    },
                );
            } catch (failure) {
                if (mine.signal.aborted) return;
                setError(/** @type {Error} */ (failure));
                if (!isTransient(failure)) return setGap(null);
            }
            setGap((before) => ({ from: before?.from ?? heardAt }));
            setTimeout(() => mine.signal.aborted || follow(), RETRY_MS);
        };
        follow();
        document.addEventListener('visibilitychange', follow);
        return () => {
            clearInterval(timer);
            document.removeEventListener('visibilitychange', follow);
            following.abort();
        };
    }, [topic.name, offsets, onlyKey]);

    return html`
        <div class="tools" role="status">
            <button onClick=${() => setPaused(!isPaused)}>${isPaused ? 'Resume' : 'Pause'}</button>
            <span>${count(seen.came)} received, ${short(seen.rate)}/s</span>
            ${seen.passed > 0 && html`<span class="faint">${count(seen.passed)} of them not shown</span>`}
            ${partition === '' && topic.partitions.length > PARTITIONS_MAX && html`<span class="warn">showing only the first ${PARTITIONS_MAX} partitions</span>`}
            <${ExportButtons} topic=${topic.name} records=${seen.records} />
        </div>
        <${Failure} error=${error} />
        ${gap && html`<p class="notice">The stream was interrupted. ${gap.to ? `Records from ${time(gap.from)} to ${time(gap.to)} may be missing here.` : 'Reconnecting …'}</p>`}
        ${seen.records.length === 0 ? html`<${Empty}>Waiting for records …</${Empty}>` : html`<${RecordList} topic=${topic} records=${seen.records} mayProduce=${mayProduce} onOpen=${() => setPaused(true)} />`}`;
}
