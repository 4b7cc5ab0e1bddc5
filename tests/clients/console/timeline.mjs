// The timeline and the traffic charts after restarts and damage.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { api, cluster, until } from './browser.mjs';

/** A broker that is back has saved its traffic, so only a gap in the history is grey. */
async function ratesAcrossRestarts(page) {
    const rates = await page.evaluate(async () => {
        const { ratesOfAll } = await import('./console/activity.js');
        const samples = [0, 500, 0, 500].map((total, index) => ({ at_ms: 5000 * index, produced_records: total }));
        const outages = [{ broker: 1, from: 9000, to: 9500 }];
        const gap = { reason: 'unobserved', node: 0, from_ms: 6000, at_ms: 9000 };
        const values = (gaps) => ratesOfAll({ nodes: [{ node: 1, samples }] }, 'produced_records', outages, null, gaps);
        return [[], [gap]].map((gaps) => values(gaps).map((point) => point.value));
    });
    assert.deepEqual(rates, [[100, 0, 100], [100, null, 100]]);
}

/** Kills a broker, restarts the cluster with a damaged history file, and reads the timeline from the killed broker. */
export async function timeline(browser, ottla, accessible, pictures) {
    const demo = await cluster(ottla);
    const fault = (...args) => promisify(execFile)(ottla, ['demo', ...args, '--data', demo.data]);
    const file = (id) => join(demo.data, `node-${id}`, 'events');
    try {
        const base = `http://${demo.nodes[2].http}`;
        await fault('kill', '3');
        await until(() => readFileSync(file(1), 'utf8').includes('"Down":{"node":3,"is_confirmed":true}'));
        await fault('kill', '1', '2');
        writeFileSync(file(2), 'damaged');
        await fault('heal');
        await until(() => api(`${base}/v1/cluster/health`).then((health) => health.healthy, () => false));

        const page = await browser.open();
        await page.goto(`${base}/#/timeline`);
        await page.locator('.outage', { hasText: 'Broker 3 was unreachable' }).last().waitFor();
        const lost = page.locator('.lanes .gap', { hasText: /broker 2 are lost: .*damaged/ });
        const unobserved = page.locator('.lanes .gap', { hasText: 'no reachable broker observed the cluster' }).last();
        const [one, all] = [await lost.boundingBox(), await unobserved.boundingBox()];
        assert.deepEqual([all.height / one.height, (one.y - all.y) / one.height].map(Math.round), [3, 1]);
        await accessible(page, 'timeline with gaps');
        if (pictures) {
            mkdirSync(pictures, { recursive: true });
            await page.screenshot({ path: join(pictures, 'timeline-gaps.png') });
        }
        await page.getByLabel('Filter events').fill('no such event');
        await page.getByText('0 events', { exact: true }).waitFor();
        await page.getByRole('row', { name: /Gap in the history: earlier events of broker 2 are lost/ }).first().waitFor();
        await ratesAcrossRestarts(page);
        await page.context().close();
        console.log('console: timeline (outlasts restarts, and shows its gaps)');
    } finally {
        await demo.stop();
    }
}
