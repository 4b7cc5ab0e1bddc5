// Tests of what the console shows about members, failed brokers, a lost quorum and a full disk. test.mjs runs them.

import assert from 'node:assert/strict';
import { api } from './browser.mjs';
import { startNode } from './node.mjs';

export async function memberIdentities(page, base) {
    const members = `${base}/v1/groups/audit/members`;
    const ids = ['first-member', 'second-member'];
    for (const id of ids) await api(members, 'POST', { topics: ['orders'], member_id: id, client_id: 'same-client' });
    await page.goto(`${base}/#/groups/audit`);
    for (const id of ids) await page.getByRole('row', { name: `${id} same-client 127.0.0.1` }).waitFor();
    for (const id of ids) await api(`${members}/${id}`, 'DELETE');
    console.log('console: members (have ids and hosts)');
}

/** Under a constant load, the cluster's rate stays constant when a broker fails and the others take over its share. */
export async function steadyRates(page) {
    const { kept, lost } = await page.evaluate(async () => {
        const { ratesOfAll } = await import('./console/activity.js');
        const sample = (total) => (_, index) => ({ at_ms: 5000 * index, produced_records: total(5 * index) });
        const survivor = Array.from({ length: 13 }, sample((seconds) => 100 * seconds + 50 * Math.max(0, seconds - 30)));
        const failed = Array.from({ length: 7 }, sample((seconds) => 100 * seconds));
        const nodes = [1, 2].map((node) => ({ node, samples: survivor }));
        const values = (earlier) =>
            ratesOfAll({ nodes, earlier_samples: earlier }, 'produced_records', [{ broker: 3, from: 30_000, to: null }], null).map(
                (point) => point.value,
            );
        return { kept: values([{ node: 3, samples: failed }]), lost: values([]) };
    });
    assert.deepEqual(kept, Array(12).fill(300));
    assert.deepEqual(lost, [...Array(6).fill(null), ...Array(6).fill(300)]);
    console.log('console: rates (do not jump when a broker fails)');
}

/** Checks the pages while `broker` is the only one that is down. */
export async function failedBroker(browser, base, broker) {
    const page = await browser.open();
    await page.goto(`${base}/#/overview`);
    const health = page.getByRole('region', { name: 'Health' });
    await health.getByRole('link', { name: `Broker ${broker}`, exact: true }).waitFor();
    await health.getByText('9 partitions with replicas out of sync: orders (6), payments (3)').waitFor();
    await page.getByText(`Broker ${broker} stopped responding`).last().waitFor();
    assert.doesNotMatch(await page.locator('main').innerText(), / leads |\bnode\b/);
    await health.getByRole('link', { name: 'orders' }).click();
    await page.getByText('Partition leaders').waitFor();

    await page.goto(`${base}/#/topics`);
    await page.getByRole('row', { name: /^orders 6 under-replicated/ }).waitFor();

    await page.goto(`${base}/#/timeline`);
    const bar = page.locator('.outage', { hasText: `Broker ${broker} has been unreachable` });
    const [lane, box] = [await page.locator('.lanes text', { hasText: `Broker ${broker}` }).boundingBox(), await bar.boundingBox()];
    const middle = lane.y + lane.height / 2;
    assert(box.y < middle && middle < box.y + box.height, 'the outage is not in the lane of the failed broker');
    await page.context().close();
    console.log('console: failed broker (named, linked and drawn in its lane)');
}

/** Kills the second of three brokers. */
export async function lostQuorum(page, base, pid) {
    await page.goto(`${base}/#/overview`);
    await page.getByText('Last events').waitFor();
    process.kill(pid, 'SIGKILL');
    await page.getByText('Consumer lag is unknown while the cluster has no quorum.').waitFor();
    assert.deepEqual(await page.locator('.rates .large').allInnerTexts(), ['unknown', 'unknown', 'unknown']);
    await page.goto(`${base}/#/timeline`);
    await page.locator('.outage', { hasText: 'has been unreachable' }).nth(1).waitFor();
    await page.context().close();
    console.log('console: lost quorum (rates and lag are unknown)');
}

export async function fullDisk(browser, ottla) {
    const bytes = String(2n ** 60n);
    const full = await startNode(ottla, '--disk-full-bytes', bytes, '--disk-low-bytes', bytes);
    const page = await browser.open();
    try {
        for (const name of ['overview', 'brokers']) {
            await page.goto(`${full.base}/#/${name}`);
            await page.getByRole('heading', { level: 1, name }).waitFor();
            await page.getByText('disk full', { exact: true }).waitFor();
        }
    } finally {
        await page.context().close();
        await full.stop();
    }
    console.log('console: full disk (shown on its broker)');
}

export async function unreplicatedPartitions(browser, ottla) {
    const node = await startNode(ottla);
    const page = await browser.open();
    try {
        await api(`${node.base}/v1/topics/single`, 'PUT', { partitions: 1 });
        await page.goto(`${node.base}/#/brokers`);
        await page.getByRole('button', { name: /^Drain/ }).click();
        await page.getByText(/without another replica will be unavailable: .*single-0/).waitFor();
    } finally {
        await page.context().close();
        await node.stop();
    }
    console.log('console: drain (names the partitions that become unavailable)');
}
