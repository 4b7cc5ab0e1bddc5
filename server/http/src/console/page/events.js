// @ts-check
/** Interprets the events of `/v1/events`: the broker that each concerns, its wording, and the outages that they imply. */

/** @typedef {{ at_ms: number, node: number, number: number, kind: string, text: string }} Event
 * @typedef {Event & { reason: string, from_ms: number | null }} Gap A period without a complete history, which ends at `at_ms`.
 * @typedef {{ broker: number, from: number, to: number | null, isStartKnown: boolean }} Outage
 *     `to` is null while the outage lasts. If the start is not known, the outage began at `from` or earlier. */

/** Sentences for the events whose text has the form `what happened: name`.
 * @type {Record<string, (name: string) => string>} */
const SENTENCES = {
    'broker-silent': (name) => `${name} stopped responding`,
    'broker-back': (name) => `${name} is responding again`,
    'broker-joined': (name) => `${name} joined the cluster`,
    'broker-removed': (name) => `${name} was removed from the cluster`,
    'topic-created': (name) => `created topic ${name}`,
    'topic-deleted': (name) => `deleted topic ${name}`,
    'move-begun': (name) => `started moving ${name}`,
    'move-cancelled': (name) => `cancelled moving ${name}`,
    'move-ended': (name) => `finished moving ${name}`,
};

/** What a slow request did in each stage that the server names.
 * @type {Record<string, string>} */
const STAGES = {
    body: 'receiving the request',
    turn: 'queued behind other requests',
    leader: 'waiting for a leader',
    forward: 'forwarding to the leader',
    serve: 'on the leader',
    confirm: 'confirming the leadership',
    read: 'reading the log',
    log: 'writing the log',
    replicate: 'waiting for replicas',
    apply: 'applying committed entries',
    answer: 'sending the response',
    other: 'running or waiting for a CPU',
};

/** When this page first saw each unreachable broker.
 * @type {Map<number, number>} */
const firstSeenDown = new Map();

/** Rewrites a message of the server as a sentence that says "broker", as all pages do, where the server says "node".
 * @param {string} text */
export function sentence(text) {
    const reworded = text.replace(/\bnode(s? \d)/g, 'broker$1').replace('this node', 'this broker');
    return reworded.replace(/^[a-z](?=[a-z]* )/, (letter) => letter.toUpperCase());
}

/** @param {Event} event */
export function describe({ kind, text }) {
    if (kind === 'gap') return sentence(`gap in the history: ${text.replace(/ \(since .*\)$/, '').replace('reachable node', 'reachable broker')}`);
    if (kind === 'started') return sentence(text.replace(' runs version ', ' started with version '));
    if (kind === 'slow-requests') {
        const explained = text.replace(/in the (\w+) stage$/, (phrase, stage) => STAGES[stage] ?? phrase);
        return sentence(`slow requests on ${explained}`);
    }
    return sentence(Object.hasOwn(SENTENCES, kind) ? SENTENCES[kind](text.slice(text.indexOf(': ') + 2)) : text);
}

/** Returns the broker that an event is about, which is not always the one that observed it.
 * @param {Event} event */
export function subjectOf({ kind, text, node }) {
    const named = (kind.startsWith('broker-') || kind === 'replica-set-back') && /\bnode (\d+)/.exec(text);
    return named ? Number(named[1]) : node;
}

/** @param {Event} event @returns {'bad' | 'warn' | ''} */
export function toneOf({ kind, text }) {
    if (['quorum-lost', 'replica-stopped', 'replica-set-back', 'broker-silent', 'crashed'].includes(kind)) return 'bad';
    if (['gap', 'history-unsaved'].includes(kind)) return 'warn';
    if (kind === 'disk') return text.includes('is full') ? 'bad' : text.includes('is low') ? 'warn' : '';
    return ['broker-removed', 'broker-state', 'topic-deleted', 'slow-requests', 'traces-dropped'].includes(kind) ? 'warn' : '';
}

/** Returns the events and the gaps of a response in one list, oldest first.
 * @param {{ events: Event[], gaps?: Gap[] } | null} history @returns {(Event | Gap)[]} */
export function withGaps(history) {
    return [...(history?.gaps ?? []), ...(history?.events ?? [])].sort((a, b) => a.at_ms - b.at_ms);
}

/** @param {Event} event */
export const keyOf = ({ node, at_ms, number, text }) => `${node}:${at_ms}:${number}:${text}`;

/** Leaves out routine events: leader elections, the first contact of brokers that have just started, and all but the
 * latest report of slow requests.
 * @param {Event[]} events oldest first */
export function notable(events) {
    /** @type {Record<string, string>} */
    const causes = { 'quorum-back': 'quorum-lost', 'broker-back': 'broker-silent' };
    const seen = new Set();
    const lastSlow = events.findLast((event) => event.kind === 'slow-requests');
    return events.filter((event) => {
        if (event.kind === 'slow-requests') return event === lastSlow;
        const broker = subjectOf(event);
        seen.add(`${event.kind} ${broker}`);
        return Object.hasOwn(causes, event.kind) ? seen.delete(`${causes[event.kind]} ${broker}`) : event.kind !== 'leader';
    });
}

/** Returns the time at which the quorum was lost, if the events do not report that it is back.
 * @param {Event[]} events oldest first */
export function quorumLostAt(events) {
    const last = events.findLast((event) => event.kind.startsWith('quorum-'));
    return last?.kind === 'quorum-lost' ? last.at_ms : null;
}

/** Returns the periods in which brokers were unreachable.
 * @param {Event[]} events oldest first @param {{ id: number, alive: boolean }[]} brokers @param {number} [now]
 * @returns {Outage[]} */
export function outagesOf(events, brokers, now = Date.now()) {
    /** @type {Outage[]} */
    const outages = [];
    const ongoing = (/** @type {number} */ broker) => outages.find((outage) => outage.broker === broker && outage.to === null);
    for (const event of events) {
        const broker = subjectOf(event);
        const outage = ongoing(broker);
        if (!outage && event.kind === 'broker-silent') outages.push({ broker, from: event.at_ms, to: null, isStartKnown: true });
        if (outage && ['broker-back', 'broker-removed', 'started'].includes(event.kind)) outage.to = event.at_ms;
    }
    // Events can be missing: a broker without a majority cannot tell whose fault a silence is.
    for (const { id, alive } of brokers) {
        const outage = ongoing(id);
        if (alive) {
            firstSeenDown.delete(id);
            if (outage) outage.to = events.find((event) => event.node === id && event.at_ms > outage.from)?.at_ms ?? outage.from;
        } else if (!outage) {
            const from = Math.min(firstSeenDown.get(id) ?? now, quorumLostAt(events) ?? now);
            firstSeenDown.set(id, from);
            outages.push({ broker: id, from, to: null, isStartKnown: false });
        }
    }
    return outages;
}
