// @ts-check
/** What happened when: leaders that changed, brokers that came and went, moves, disks, a lane for each broker. */

import { describe, keyOf, outagesOf, subjectOf, toneOf, withGaps } from '../events.js';
import { ago, count, span, time } from '../format.js';
import { html, useEffect, useRef, useState } from '../html.js';
import { useLive } from '../live.js';
import { Empty, Failure, Field, Filter } from '../parts.js';
import { change } from '../route.js';
import { Table } from '../table.js';

/** @typedef {import('../events.js').Event} Event
 * @typedef {import('../events.js').Gap} Gap */

/** Events that a page asks for at most. */
const EVENTS_MAX = 5000;
/** Height of a broker's lane, and width of the names beside them. */
const [LANE, NAMES] = [34, 62];
/** The width in pixels that a label of the time axis needs. */
const MARK_WIDTH = 150;
/** Points of a lane that are nearer to each other than this are drawn as one. */
const NEAR = 3;
/** What can be chosen, in seconds. */
const SPANS = { 120: '2 minutes', 600: '10 minutes', 3600: '1 hour', 21_600: '6 hours', 86_400: '1 day', 604_800: '1 week' };

/** @param {Event & Partial<Gap>} item */
const explain = (item) => `${describe(item)}${item.from_ms ? ` (since ${time(item.from_ms)})` : ''}`;

const worse = (/** @type {string} */ a, /** @type {string} */ b) => (a === 'bad' || b === '' ? a : b);

/** The part of the time that is drawn, and a way to choose a smaller one: by pulling over it.
 * @param {{ events: Event[], gaps: Gap[], brokers: number[], outages: import('../events.js').Outage[], from: number, to: number, zoom: (from: number, to: number) => void }} props */
function Lanes({ events, gaps, brokers, outages, from, to, zoom }) {
    const [pulled, setPulled] = useState(/** @type {[number, number] | null} */ (null));
    const drawing = useRef(/** @type {SVGSVGElement | null} */ (null));
    // One unit of the drawing is one pixel, so that the labels are legible on any screen.
    const [width, setWidth] = useState(1000);
    useEffect(() => {
        const observer = new ResizeObserver(([entry]) => setWidth(entry.contentRect.width));
        observer.observe(/** @type {Element} */ (drawing.current?.parentElement));
        return () => observer.disconnect();
    }, []);
    const nodes = [...new Set([...brokers, ...events.map(subjectOf), ...outages.map((outage) => outage.broker)])].sort((a, b) => a - b);
    const place = (/** @type {number} */ at) => NAMES + ((width - NAMES - 8) * (at - from)) / Math.max(1, to - from);
    const under = (/** @type {PointerEvent} */ event) => {
        const box = /** @type {SVGSVGElement} */ (drawing.current).getBoundingClientRect();
        return Math.max(NAMES, ((event.clientX - box.left) * width) / box.width);
    };
    const timeAt = (/** @type {number} */ x) => from + ((x - NAMES) * (to - from)) / (width - NAMES - 8);
    const release = () => {
        if (pulled && Math.abs(pulled[1] - pulled[0]) > 5) zoom(timeAt(Math.min(...pulled)), timeAt(Math.max(...pulled)));
        setPulled(null);
    };
    const points = nodes.flatMap((node, lane) => {
        /** @type {{ x: number, tone: string, texts: string[], count: number }[]} */
        const drawn = [];
        for (const event of events.filter((each) => subjectOf(each) === node)) {
            const [x, last] = [place(event.at_ms), drawn.at(-1)];
            if (last && x - last.x < NEAR) {
                last.tone = worse(last.tone, toneOf(event));
                last.count += 1;
                if (last.texts.length < 5) last.texts.push(describe(event));
            } else {
                drawn.push({ x, tone: toneOf(event), texts: [describe(event)], count: 1 });
            }
        }
        return drawn.map(
            (
                point,
            ) => html`<circle cx=${point.x} cy=${(lane + 0.5) * LANE} r=${Math.min(9, 4 + Math.log2(point.count))} class=${point.tone}>
            <title>${point.texts.join('\n')}${point.count > point.texts.length ? `\nand ${point.count - point.texts.length} more` : ''}</title></circle>`,
        );
    });
    const height = nodes.length * LANE + 20;
    const bars = outages.map((outage) => {
        const [left, right] = [place(Math.max(from, outage.from)), place(Math.min(to, outage.to ?? to))];
        const since = `${outage.isStartKnown ? '' : 'at least '}${time(outage.from)}`;
        const text = outage.to === null ? `has been unreachable since ${since}` : `was unreachable from ${since} to ${time(outage.to)}`;
        return html`<rect class="outage" x=${left} y=${nodes.indexOf(outage.broker) * LANE + 7} width=${Math.max(NEAR, right - left)} height=${LANE - 14} rx="3">
            <title>Broker ${outage.broker} ${text}</title></rect>`;
    });
    const shades = gaps.map((gap) => {
        const [left, right] = [place(Math.max(from, gap.from_ms ?? from)), place(Math.min(to, gap.at_ms))];
        const lane = nodes.indexOf(gap.node);
        return html`<rect class="gap" x=${left} y=${Math.max(0, lane) * LANE} width=${Math.max(NEAR, right - left)} height=${(lane < 0 ? nodes.length : 1) * LANE}>
            <title>${explain(gap)}</title></rect>`;
    });
    const steps = Math.max(1, Math.min(4, Math.floor((width - NAMES) / MARK_WIDTH)));
    const marks = Array.from({ length: steps + 1 }, (_, step) => {
        const part = step / steps;
        const x = place(from + part * (to - from));
        return html`<line x1=${x} x2=${x} y1="0" y2=${height - 18} /><text x=${x} y=${height - 4} text-anchor=${part === 1 ? 'end' : part === 0 ? 'start' : 'middle'}>${time(from + part * (to - from)).replace(/\.\d+$/, '')}</text>`;
    });
    return html`<svg ref=${drawing} class="lanes" viewBox=${`0 0 ${width} ${height}`} role="img" aria-label=${`${count(events.length)} events from ${nodes.length} brokers, listed in the table below`}
        onPointerDown=${(/** @type {PointerEvent} */ event) => setPulled([under(event), under(event)])}
        onPointerMove=${(/** @type {PointerEvent} */ event) => pulled && setPulled([pulled[0], under(event)])} onPointerUp=${release} onPointerLeave=${release}>
        ${marks}
        ${nodes.map((node, lane) => html`<text class=${outages.some((outage) => outage.broker === node && outage.to === null) ? 'bad' : ''} x="0" y=${(lane + 0.5) * LANE + 4}>Broker ${node}</text><line x1=${NAMES} x2=${width} y1=${(lane + 1) * LANE} y2=${(lane + 1) * LANE} />`)}
        ${pulled && html`<rect x=${Math.min(...pulled)} y="0" width=${Math.abs(pulled[1] - pulled[0])} height=${height - 18} />`}
        ${shades}${bars}${points}
    </svg>`;
}

export default function Timeline({ route, cluster }) {
    const { query } = route;
    const live = useLive(`v1/events?limit=${EVENTS_MAX}`, 4000);
    const oldest = live.data?.events[0]?.at_ms ?? Date.now();
    // At first, as much as there is to see.
    const whole = Object.keys(SPANS).find((each) => Date.now() - oldest < Number(each) * 1000) ?? 604_800;
    const seconds = Number(query.get('span') ?? whole);
    const [chosenFrom, chosenTo] = [Number(query.get('from')), Number(query.get('to'))];
    const now = Date.now();
    // The browser's clock may be behind the cluster's, but an event in the far future must not hide the present.
    const to = chosenTo || Math.max(now, Math.min(live.data?.events.at(-1)?.at_ms ?? now, now + (seconds * 1000) / 2));
    const from = chosenFrom || to - seconds * 1000;
    const filter = (query.get('filter') ?? '').trim().toLowerCase();
    const has = (/** @type {Event} */ event) =>
        filter === '' || describe(event).toLowerCase().includes(filter) || event.kind.includes(filter);
    /** @type {Event[]} */
    const events = (live.data?.events ?? []).filter(
        (/** @type {Event} */ event) => event.at_ms >= from && event.at_ms <= to && has(event),
    );
    // No filter hides a gap, because the missing events might match it.
    const gaps = (live.data?.gaps ?? []).filter((/** @type {Gap} */ gap) => gap.at_ms >= from && (gap.from_ms ?? from) <= to);
    const rows = withGaps({ events, gaps }).map((item, order) => ({ ...item, order }));
    const brokers = cluster?.brokers ?? [];
    const outages = outagesOf(live.data?.events ?? [], brokers, now).filter((outage) => outage.from <= to && (outage.to ?? to) >= from);
    const columns = [
        {
            name: 'Time',
            of: (event) => html`<span title=${ago(event.at_ms)}>${time(event.at_ms)}</span>`,
            sort: (event) => event.order,
        },
        { name: 'What happened', kind: 'wide', of: explain, sort: describe },
        {
            name: 'Kind',
            kind: 'optional',
            of: (event) => html`<span class=${toneOf(event)}>${event.kind}</span>`,
            sort: (event) => event.kind,
        },
        { name: 'Reported by broker', number: true, kind: 'optional', of: (event) => (event.kind === 'gap' ? '' : event.node), sort: (event) => event.node },
    ];
    const choose = (/** @type {string} */ next) => change({ span: next, from: null, to: null });
    const zoom = (/** @type {number} */ begin, /** @type {number} */ end) =>
        change({ from: Math.round(begin), to: Math.round(end) });
    return html`
        <div class="head"><h1>Timeline</h1><span class="faint">${count(events.length)} events</span>
            <div class="end"><${Filter} label="Filter events" value=${query.get('filter') ?? ''} set=${(value) => change({ filter: value })} /></div></div>
        <div class="bar"><${Field} label="Time range" value=${seconds} set=${choose} options=${SPANS} />
            ${chosenFrom ? html`<button onClick=${() => change({ from: null, to: null })}>Zoom out from ${span((to - from) / 1000)}</button>` : html`<span class="faint">Drag across the chart to zoom in. Red marks an unreachable broker, and grey a gap in the history.</span>`}</div>
        ${live.data && html`<${Failure} error=${live.error} />`}
        ${live.data?.events.length >= EVENTS_MAX && from < oldest && html`<p class="notice">Only the newest ${count(EVENTS_MAX)} events are loaded, so those before ${time(oldest)} are missing here.</p>`}
        ${
            live.data &&
            html`<section class="card"><${Lanes} events=${events} gaps=${gaps} brokers=${brokers.map((/** @type {any} */ broker) => broker.id)} outages=${outages}
            from=${from} to=${to} zoom=${zoom} /></section>`
        }
        ${
            rows.length === 0
                ? html`<${Empty} live=${live}>There are no events in this time range.</${Empty}>`
                : html`<${Table} label="Events" columns=${columns} rows=${rows} keyOf=${keyOf} first=${[0, true]} />`
        }`;
}
