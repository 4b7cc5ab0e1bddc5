// Tests the console while one partition of a topic has no leader. test.mjs runs them.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { api, cluster, until } from './browser.mjs';
import { button, field, loseResponse } from './steps.mjs';

/** @typedef {import('playwright-core').Page} Page
 * @typedef {{ partition: number, key: string }} Placed */

/** Keys of every length modulo 4, because the hash treats the last bytes apart. */
const KEYS = Array.from({ length: 40 }, (_, at) => `${'é'.repeat(at % 5)}k${at}`);

/** The console chooses the partition now, and must choose that of the broker.
 * @param {Page} page @param {string} base @param {Placed[]} reachable */
async function aRetriedRecordIsStoredOnce(page, base, reachable) {
    const url = `${base}/v1/topics/orders`;
    await page.goto(`${base}/#/topics/orders`);
    const chosen = await page.evaluate(async (keys) => {
        const { targetOf } = await import('./console/pages/produce-target.js');
        return Promise.all(keys.map(async (key) => (await targetOf('orders', { key })).url));
    }, reachable.map((it) => it.key));
    assert.deepEqual(chosen, reachable.map((it) => `v1/topics/orders/partitions/${it.partition}/records`));

    await button(page, 'Produce').click();
    for (const key of [reachable[0].key, '']) {
        await field(page, 'Key').fill(key);
        await field(page, 'Value').fill('retried');
        await loseResponse(page, '/records');
        await button(page.getByRole('dialog'), 'Produce').click();
        await page.getByText('may or may not').waitFor();
        await button(page.getByRole('dialog'), 'Produce').click();
        await page.getByText('Appended to').waitFor();
    }
    await button(page, 'Close').click();
    const { records } = await api(`${url}/records?offsets=${[...new Set(reachable.map((it) => it.partition))]}`);
    assert.equal(records.filter((it) => it.value === 'retried').length, 2);
}

/** A replica cannot be copied from a broker that is down, so its move lasts until it is cancelled.
 * @param {Page} page @param {string} base @param {number} partition */
async function aCancelledMoveIsNotFinished(page, base, partition) {
    await api(`${base}/v1/moves`, 'POST', { partitions: [{ topic: 'orders', partition, replicas: [1] }] });
    await page.goto(`${base}/#/moves`);
    await button(page, 'Cancel move').click();
    await button(page.getByRole('dialog'), 'Cancel move').click();
    await page.getByRole('dialog').waitFor({ state: 'detached' });
    return async () => {
        await page.goto(`${base}/#/timeline?filter=moving orders`);
        await page.getByRole('cell', { name: `Cancelled moving orders-${partition}` }).first().waitFor();
        assert.equal(await page.getByRole('cell', { name: 'Finished moving' }).count(), 0);
    };
}

/** @param {any} browser @param {string} ottla @param {(page: Page, name: string) => Promise<void>} inspect */
export async function leaderlessPartition(browser, ottla, inspect) {
    const demo = await cluster(ottla);
    const fault = (/** @type {string[]} */ ...args) => promisify(execFile)(ottla, ['demo', ...args, '--data', demo.data]);
    const base = `http://${demo.nodes[0].http}`;
    const url = `${base}/v1/topics/orders`;
    const page = await browser.open();
    const known = browser.errors.length;
    try {
        await api(url, 'PUT', { partitions: 3, replication_factor: 1 });
        const { offsets } = await api(`${url}/records`, 'POST', { records: KEYS.map((key) => ({ key, value: '{"total":12.50}' })) });
        const { partition: lost } = (await api(url)).partitions.find((it) => it.replicas[0] === 3);
        const reachable = KEYS.map((key, at) => ({ key, partition: offsets[at].partition })).filter((it) => it.partition !== lost);
        await fault('kill', '3');
        await until(() => api(url).then((topic) => topic.partitions[lost].leader === null, () => false));

        await aRetriedRecordIsStoredOnce(page, base, reachable);
        const expectCancelled = await aCancelledMoveIsNotFinished(page, base, lost);

        await page.goto(`${base}/#/topics/orders/records?from=search&json=total=12.5`);
        await page.getByText(new RegExp(`^${reachable.length} found.*search incomplete`)).waitFor();
        await page.getByText(`Partition ${lost} could not be searched`).waitFor();
        await inspect(page, 'partial search');
        await fault('heal');
        await until(() => api(`${url}/partitions/${lost}/records`).then(() => true, () => false));
        await button(page, 'Search the missing partitions').click();
        await page.getByText(new RegExp(`^${KEYS.length} found.*search complete`)).waitFor();
        assert.equal(await page.getByText('could not be searched').count(), 0);
        await expectCancelled();
    } finally {
        await page.context().close();
        await demo.stop();
    }
    browser.errors.push(...browser.errors.splice(known).filter((error) => !error.includes('Failed to load resource')));
    console.log('console: leaderless partition (is named by a search, and duplicates no record)');
}
