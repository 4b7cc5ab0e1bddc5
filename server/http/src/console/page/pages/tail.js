// @ts-check
/** Records as they come. However many there are, the page draws the newest few of each moment and counts the others.
 *
 * The id of the last complete event is the position in all partitions. Each new stream resumes from it, so a hidden tab or a lost
 * connection skips no record, unless the record is removed meanwhile, which the node reports. */

import { isTransient, path, RETRY_MS, stream } from '../api.js';
import { count, short } from '../format.js';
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

/** @typedef {{ id?: string, event?: string, data?: string }} ServerEvent */

/** Returns a function that takes the lines of server-sent events, and calls back with each event once it is complete.
 * @param {(event: ServerEvent) => void} dispatch @returns {(lines: string) => void} */
function eventReader(dispatch) {
    /** @type {ServerEvent} */
    let event = {};
    return (lines) => {
        for (const line of lines.split('\n')) {
            const at = line.indexOf(': ');
            if (at > 0) event[line.slice(0, at)] = line.slice(at + 2);
            if (line !== '') continue;
            dispatch(event);
            event = {};
        }
    };
}

/** Describes the data of a `reset` event.
 * @param {{ reason: string, partition?: number, from: number, to: number }} reset @returns {string} */
function describeReset({ reason, partition, from, to }) {
    if (reason === 'topic_recreated') return 'The topic was deleted and created again.';
    if (to < from) return `Partition ${partition} no longer reaches offset ${count(from)}, so it is read again from offset ${count(to)}.`;
    return `Offsets ${count(from)} to ${count(to - 1)} of partition ${partition} were removed before they could be shown.`;
}

/** Records a second, over the last seconds.
 * @param {number} before @param {number} added since the last drawing */
function smooth(before, added) {
    const next = before + ((1000 * added) / DRAW_EVERY_MS - before) * SMOOTHING;
    return next < 0.05 ? 0 : next;
}

/** @typedef {{ records: any[], came: number, rate: number }} Seen */

/** @type {Seen} */
const NOTHING = { records: [], came: 0, rate: 0 };

/** @param {{ topic: any, partition: string, mayProduce: boolean, onlyKey?: string }} props `onlyKey` is in base64url. */
export default function Tail({ topic, partition, mayProduce, onlyKey }) {
    const [seen, setSeen] = useState(NOTHING);
    const [error, setError] = useState(/** @type {Error | null} */ (null));
    const [link, setLink] = useState(/** @type {'connecting' | 'open' | 'interrupted' | 'failed'} */ ('connecting'));
    // The latest reset of each partition.
    const [resets, setResets] = useState(/** @type {Record<string, string>} */ ({}));
    const [restarts, setRestarts] = useState(0);
    const [isPaused, setPaused] = useState(false);
    const paused = useRef(false);
    paused.current = isPaused;
    const isPartial = partition === '' && topic.partitions.length > PARTITIONS_MAX;
    const filter = onlyKey !== undefined && { key: onlyKey, key_encoding: 'base64' };
    const query = new URLSearchParams({ offset: 'latest', auto_offset_reset: 'earliest', follow: 'true', decode: 'schema', ...filter });
    // Without `offsets`, the node also follows the partitions that are added later.
    if (partition !== '' || isPartial) query.set('offsets', isPartial ? [...Array(PARTITIONS_MAX).keys()].join(',') : partition);
    const url = `v1/topics/${path(topic.name)}/records?${query}`;

    useEffect(() => {
        setSeen(NOTHING);
        setError(null);
        setLink('connecting');
        setResets({});
        let position = '';
        /** The last records that came since the last drawing, and the number of all. */
        let [pending, came] = [/** @type {string[]} */ ([]), 0];
        const dispatch = (/** @type {ServerEvent} */ { id, event, data }) => {
            position = id ?? position;
            if (event === 'error') return setError(new Error(JSON.parse(data ?? '').message));
            setError(null);
            setLink('open');
            if (event === 'reset') {
                const reset = JSON.parse(data ?? '');
                setResets((before) => ({ ...before, [reset.partition]: describeReset(reset) }));
            } else if (event === undefined && data !== undefined) {
                came += 1;
                if (pending.push(data) > READ_MAX) pending.shift();
            }
        };
        const draw = () => {
            if (came === 0) return setSeen((now) => (now.rate === 0 ? now : { ...now, rate: smooth(now.rate, 0) }));
            const [records, added] = [paused.current ? [] : pending.map(parse).reverse(), came];
            [pending, came] = [[], 0];
            setSeen((now) => ({ records: [...records, ...now.records].slice(0, KEPT_MAX), came: now.came + added, rate: smooth(now.rate, added) }));
        };
        const timer = setInterval(draw, DRAW_EVERY_MS);
        let following = new AbortController();
        const follow = async () => {
            // A browser has few connections to a node: a page that nobody looks at leaves its own to others. It needs a position first.
            if (document.hidden && position !== '') return following.abort();
            following.abort();
            const mine = new AbortController();
            following = mine;
            const take = eventReader((event) => {
                dispatch(event);
                if (document.hidden) mine.abort();
            });
            const headers = { accept: 'text/event-stream', ...(position !== '' && { 'last-event-id': position }) };
            const failure = await stream(url, mine.signal, take, headers).catch((it) => it);
            if (mine.signal.aborted) return;
            if (failure) setError(failure);
            if (failure && !isTransient(failure)) return setLink('failed');
            setLink('interrupted');
            setTimeout(() => mine.signal.aborted || follow(), RETRY_MS);
        };
        follow();
        document.addEventListener('visibilitychange', follow);
        return () => {
            clearInterval(timer);
            document.removeEventListener('visibilitychange', follow);
            following.abort();
        };
    }, [url, restarts]);

    const unlisted = seen.came - seen.records.length;
    const none = { connecting: 'Connecting …', open: 'Waiting for records …' }[link];
    return html`
        <div class="tools" role="status">
            <button onClick=${() => setPaused(!isPaused)}>${isPaused ? 'Resume' : 'Pause'}</button>
            ${(unlisted > 0 || link === 'failed') && html`<button onClick=${() => setRestarts(restarts + 1)}>Start again from now</button>`}
            <span>${count(seen.came)} received, ${short(seen.rate)}/s</span>
            ${unlisted > 0 && html`<span class="faint">${count(unlisted)} of them not shown</span>`}
            ${isPartial && html`<span class="warn">showing only the first ${PARTITIONS_MAX} partitions</span>`}
            <${ExportButtons} topic=${topic.name} records=${seen.records} />
        </div>
        <${Failure} error=${error} />
        ${link === 'interrupted' && html`<p class="notice">The stream was interrupted. Reconnecting …</p>`}
        ${link === 'failed' && html`<p class="notice">The stream has ended, so newer records are missing here.</p>`}
        ${Object.values(resets).map((text) => html`<p class="notice">${text}</p>`)}
        ${seen.records.length === 0 ? none && html`<${Empty}>${none}</${Empty}>` : html`<${RecordList} topic=${topic} records=${seen.records} mayProduce=${mayProduce} onOpen=${() => setPaused(true)} />`}`;
}
