// @ts-check
/** Replicas that move from broker to broker, and how far each is. */

import { call, mayWrite } from '../api.js';
import { plural, size } from '../format.js';
import { html, useEffect, useState } from '../html.js';
import { useLive } from '../live.js';
import { Action, Empty, Failure, Meter } from '../parts.js';
import { Table } from '../table.js';

/** The number of planned moves that are listed. */
const LISTED_MAX = 20;

/** The reasons why necessary moves cannot start.
 * @param {{ obstacles?: string[] }} props */
const Obstacles = ({ obstacles = [] }) =>
    obstacles.length > 0 &&
    html`<div class="notice" role="status"><strong>Blocked moves</strong><ul>${obstacles.map((text) => html`<li>${text}</li>`)}</ul></div>`;

/** What would even out the brokers, and the button that does it.
 * @param {{ close: () => void, changed: () => void }} props */
function Balance({ close, changed }) {
    const [plan, setPlan] = useState(
        /** @type {{ moves: any[] | null, obstacles?: string[], error: Error | null }} */ ({ moves: null, error: null }),
    );
    const ask = (/** @type {boolean} */ isTrial) => call('POST', 'v1/cluster/balance', { body: { dry_run: isTrial } });
    useEffect(() => {
        ask(true).then(
            (answer) => setPlan({ moves: answer.moves, obstacles: answer.obstacles, error: null }),
            (error) => setPlan({ moves: null, error }),
        );
    }, []);
    const run = async () => {
        await ask(false);
        changed();
    };
    const { moves, obstacles, error } = plan;
    return html`<${Action} title="Balance the brokers" action="Start moves" run=${run} close=${close} disabled=${!moves?.length}>
        <${Failure} error=${error} />
        <${Obstacles} obstacles=${obstacles} />
        ${
            moves &&
            (moves.length === 0
                ? !obstacles?.length && html`<p>The brokers are already balanced, so no replicas need to move.</p>`
                : html`<p>${plural(moves.length, 'partition')} would move:</p>
            <ul>${moves.slice(0, LISTED_MAX).map((move) => html`<li>${move.name}: ${move.from.join(', ')} → ${move.to.join(', ')}</li>`)}
                ${moves.length > LISTED_MAX && html`<li>and ${plural(moves.length - LISTED_MAX, 'more partition')}</li>`}</ul>`)
        }
    </${Action}>`;
}

export default function Moves({ may }) {
    const mayAlter = mayWrite && may.cluster('alter');
    const moves = useLive('v1/moves', 2000);
    const blocked = useLive('v1/moves/obstacles', 10_000);
    const [shown, show] = useState(/** @type {any} */ (null));
    const close = () => show(null);
    const rows = moves.data?.moves ?? [];
    const part = (/** @type {any} */ move) => (move.total_bytes === 0 ? 0 : move.copied_bytes / move.total_bytes);
    const callOff = async () => {
        const which = shown.topic === null ? '' : `?${new URLSearchParams({ topic: shown.topic, partition: shown.partition })}`;
        await call('DELETE', `v1/moves${which}`);
        moves.reload();
    };
    const columns = [
        { name: 'Partition', of: (move) => move.name, sort: (move) => move.name },
        { name: 'From', of: (move) => move.from.join(', '), sort: (move) => move.from.join(' ') },
        { name: 'To', of: (move) => move.to.join(', '), sort: (move) => move.to.join(' ') },
        { name: 'Cause', of: (move) => move.cause, sort: (move) => move.cause },
        {
            name: 'Copied',
            of: (move) =>
                html`<${Meter} part=${part(move)} label=${`Copy progress of ${move.name}`} /> ${size(move.copied_bytes)} of ${size(move.total_bytes)}`,
            sort: part,
        },
        { name: 'Waiting for', kind: 'wide', of: (move) => move.waits_for.join('; ') || '–' },
        ...(mayAlter
            ? [
                  {
                      name: 'Actions',
                      of: (move) =>
                          move.topic !== null && html`<button class="plain" onClick=${() => show(move)}>Cancel move</button>`,
                  },
              ]
            : []),
    ];
    return html`
        <div class="head"><h1>Moves</h1>${mayAlter && html`<div class="end"><button onClick=${() => show('balance')}>Balance …</button></div>`}</div>
        ${moves.data && html`<${Failure} error=${moves.error} />`}
        <${Obstacles} obstacles=${blocked.data?.obstacles} />
        ${
            rows.length === 0
                ? html`<${Empty} live=${moves}>No moves are in progress. Replicas move when a broker is decommissioned, replaced or added.</${Empty}>`
                : html`<${Table} label="Moves" columns=${columns} rows=${rows} keyOf=${(move) => move.name} />`
        }
        ${shown === 'balance' && html`<${Balance} close=${close} changed=${moves.reload} />`}
        ${
            shown?.name &&
            html`<${Action} title=${`Cancel the move of ${shown.name}?`} action="Cancel move" run=${callOff} close=${close}>
            <p>The replicas will stay on brokers ${shown.from.join(', ')}.</p></${Action}>`
        }`;
}
