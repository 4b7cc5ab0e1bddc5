// Tests that long names leave room for the other columns, and that a blocked partition is shown. test.mjs runs them.

import assert from 'node:assert/strict';
import kafkajs from 'kafkajs';
import { api } from './browser.mjs';
import { startNode } from './node.mjs';

/** @typedef {import('playwright-core').Page} Page */

/** A name without a place to break it.
 * @param {string} kind @returns {string} */
const longName = (kind) => kind.padEnd(120, 'w');
const TOPIC = longName('topic');
const GROUP = longName('group');
const QUEUE = longName('queue');
const ID = longName('id');

/** Each page, and the label of its table. */
const TABLES = [
    ['topics', 'Topics'],
    ['groups', 'Consumer groups'],
    [`groups/${GROUP}`, 'Members'],
    [`groups/${GROUP}`, 'Offsets'],
    ['queues', 'Queues'],
    [`queues/${QUEUE}`, 'Partitions of the queue'],
    [`queues/${QUEUE}`, 'Dead records'],
    [`queues/${QUEUE}`, 'Scheduled jobs'],
    [`topics/${TOPIC}/consumers`, 'Queues'],
    ['transactions', 'Transactional ids'],
    [`topics/${TOPIC}/partitions`, 'Blocked partitions'],
];

/** @param {Page} page */
async function checkWidth(page) {
    assert(await page.evaluate(() => globalThis.document.documentElement.scrollWidth <= globalThis.innerWidth), page.url());
}

/** Checks that a wide screen shows all columns of a table, and a narrow one at least two.
 * @param {Page} page @param {string} label @param {number} width */
async function checkTable(page, label, width) {
    const row = page.getByRole('region', { name: label, exact: true }).locator('tbody tr').first();
    const ends = await row.evaluate((it) => [...it.children].map((cell) => cell.getBoundingClientRect().right).filter(Boolean));
    const end = width > 1000 ? ends.at(-1) : ends[1];
    assert(end <= width, `${label} at ${width} px: the columns end at ${ends.join(', ')}`);
    await checkWidth(page);
}

/** @param {Page} page @param {string} base */
async function checkWording(page, base) {
    await page.goto(`${base}/#/queues/${QUEUE}`);
    await page.getByText('1 min 30 s', { exact: true }).waitFor();
    await page.goto(`${base}/#/topics/short/partitions`);
    await page.getByRole('button', { name: 'Delete' }).click();
    const prompt = await page.getByText('Type short to confirm').boundingBox();
    assert(prompt.height < 30, `the prompt is ${prompt.height} px high`);
    await page.getByRole('button', { name: 'Cancel' }).click();
}

/** @param {{ open: (options: object) => Promise<Page> }} browser @param {string} ottla
 * @param {(page: Page, name: string) => Promise<void>} inspect checks the page that is currently shown. */
export async function layout(browser, ottla, inspect) {
    const { base, stop } = await startNode(ottla);
    const brokers = Object.values((await api(`${base}/v1/cluster`)).brokers[0].kafka);
    const kafka = new kafkajs.Kafka({ brokers, logLevel: kafkajs.logLevel.NOTHING, retry: { initialRetryTime: 20, retries: 12 } });
    const producer = kafka.producer({ transactionalId: ID, transactionTimeout: 900_000, maxInFlightRequests: 1 });
    try {
        for (const topic of [TOPIC, 'short']) await api(`${base}/v1/topics/${topic}`, 'PUT', { partitions: 1 });
        await api(`${base}/v1/queues/${QUEUE}`, 'PUT', { topics: [TOPIC], lock_ms: 90_000 });
        const job = { key: longName('key'), value: 'scheduled', deliver_at: Date.now() + 86_400_000 };
        await api(`${base}/v1/topics/${TOPIC}/records`, 'POST', { records: [{ value: 'dead' }, { value: 'ready' }, job] });
        const [{ receipt }] = (await api(`${base}/v1/queues/${QUEUE}/receive`, 'POST', { wait_ms: 30_000 })).records;
        await api(`${base}/v1/queues/${QUEUE}/reject`, 'POST', { receipts: [receipt], reason: longName('reason') });
        const names = { member_id: longName('member'), client_id: longName('client'), instance_id: longName('instance') };
        await api(`${base}/v1/groups/${GROUP}/members`, 'POST', { topics: [TOPIC], session_timeout_ms: 300_000, ...names });
        await producer.connect();
        await (await producer.transaction()).send({ topic: TOPIC, messages: [{ value: 'v' }] });
        for (const width of [390, 1440]) {
            const page = await browser.open({ viewport: { width, height: 900 } });
            // The test does not wait for the transaction to grow old.
            await page.addInitScript(() => {
                const original = fetch;
                globalThis.fetch = (url, request) => original(url.replace(/^v1\/cluster\/health(\/topics)?$/, '$&?transaction_age_ms=0'), request);
            });
            await page.goto(`${base}/#/overview`);
            await page.getByText('1 partition blocked by an old open transaction').waitFor();
            await page.getByRole('link', { name: QUEUE }).waitFor();
            await checkWidth(page);
            await inspect(page, `blocked overview at ${width} px`);
            for (const [route, label] of TABLES) {
                await page.goto(`${base}/#/${route}`);
                await checkTable(page, label, width);
                await inspect(page, `${label} at ${width} px`);
            }
            await page.getByRole('link', { name: '1 blocked by a transaction' }).waitFor();
            await page.getByRole('link', { name: ID }).waitFor();
            await checkWording(page, base);
            await page.context().close();
        }
    } finally {
        await producer.disconnect();
        await stop();
    }
    console.log('console: layout (long names wrap, and a blocked partition is shown)');
}
