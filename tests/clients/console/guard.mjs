// Tests that the console shows what the broker says a change would destroy, and applies only that. test.mjs runs them.

import assert from 'node:assert/strict';
import { api } from './browser.mjs';
import { startNode } from './node.mjs';
import { loseResponse } from './steps.mjs';

/** @typedef {import('playwright-core').Page} Page
 * @typedef {(page: Page, name: string) => Promise<void>} Inspect checks the page that is currently shown */

/** The broker's messages contain this name, whose markup must stay text. */
const GROUP = '<b>billing</b>';

/** @param {Page} page @param {string} name */
const button = (page, name) => page.getByRole('dialog').getByRole('button', { name, exact: true });
/** @param {Page} page */
const losses = (page) => page.getByRole('list', { name: 'Losses' }).getByRole('listitem');
/** @param {Page} page */
const closed = (page) => page.getByRole('dialog').waitFor({ state: 'detached' });
/** @param {Page} page @param {string} text */
const alerted = (page, text) => page.getByRole('alert').filter({ hasText: text }).waitFor();

/** @param {string} base @param {string} topic @param {number} length */
const append = (base, topic, length) => api(`${base}/v1/topics/${topic}/records`, 'POST', { records: Array(length).fill({ key: 'k', value: 'v' }) });

/** @param {string} base @param {string} group @param {string} topic @param {number} offset */
const commit = (base, group, topic, offset) =>
    api(`${base}/v1/groups/${encodeURIComponent(group)}/offsets`, 'PUT', { offsets: [{ topic, partition: 0, offset }] });

/** Creates a topic with ten records, of which `GROUP` has read three.
 * @param {string} base @param {string} topic */
async function seed(base, topic) {
    await api(`${base}/v1/topics/${topic}`, 'PUT', { partitions: 1 });
    await append(base, topic, 10);
    await commit(base, GROUP, topic, 3);
}

/** Opens a dialog of the page that has this heading.
 * @param {Page} page @param {string} url @param {string} heading @param {string} opener */
async function open(page, url, heading, opener) {
    await page.goto(url);
    await page.getByRole('heading', { name: heading, exact: true }).waitFor();
    await page.getByRole('button', { name: opener, exact: true }).click();
}

/** @param {Page} page @param {string[]} expected */
async function expectLosses(page, expected) {
    await losses(page).getByText(expected.at(-1)).waitFor();
    assert.deepEqual(await losses(page).allInnerTexts(), expected);
}

/** Checks that the action waits for the name, and then confirms it.
 * @param {Page} page @param {string} action @param {string} name */
async function accept(page, action, name) {
    assert(await button(page, action).isDisabled());
    await page.getByLabel('to confirm').fill(name);
    await button(page, action).click();
}

/** @param {Page} page @param {string} base @param {Inspect} inspect */
async function settings(page, base, inspect) {
    await seed(base, 'mails');
    await api(`${base}/v1/queues/mailer`, 'PUT', { topics: ['mails'], order_by_key: true });
    const topic = () => api(`${base}/v1/topics/mails`);
    const setting = async (/** @type {string} */ name) => (await topic()).config.find((it) => it.name === name).value;
    const url = `${base}/#/topics/mails/settings`;

    await open(page, url, 'mails', 'Partitions and replicas …');
    for (const text of ['', '2']) await page.getByLabel('Partitions (can only increase)').fill(text);
    await button(page, 'Change').click();
    await alerted(page, 'queue mailer is ordered by key, and new jobs of topic mails could overtake 10 unfinished jobs');
    await inspect(page, 'more partitions');
    assert.equal((await topic()).partitions.length, 1);
    await accept(page, 'Change', 'mails');
    await closed(page);
    assert.equal((await topic()).partitions.length, 2);

    for (const [name, value, invalid] of [['retention.ms', '3600000', '-77'], ['cleanup.policy', 'compact', 'shred']]) {
        const before = await setting(name);
        await open(page, url, 'mails', `Change ${name}`);
        for (const text of [value, invalid, value]) {
            await page.getByLabel('Value (default').fill(text);
            await losses(page).first().waitFor({ state: 'detached' });
            await button(page, 'Set').click();
            await alerted(page, text === invalid ? invalid : 'would lose');
        }
        await expectLosses(page, [
            'topic mails would lose up to 10 records',
            `group ${GROUP} would miss up to 7 unread records of topic mails`,
            // Compaction waits for queues.
            ...(name === 'retention.ms' ? ['queue mailer would lose up to 10 unfinished jobs of topic mails'] : []),
        ]);
        await inspect(page, `losses of ${name}`);
        assert.equal(await setting(name), before);
        await accept(page, 'Set', 'mails');
        await closed(page);
        assert.equal(await setting(name), value);
    }
}

/** @param {Page} page @param {string} base @param {Inspect} inspect */
async function topicDeletion(page, base, inspect) {
    const topic = `${base}/v1/topics/orders`;
    await seed(base, 'orders');
    await page.route('**/orders?dry_run=true', (route) => route.fulfill({ status: 503, json: { message: 'not ready' } }), { times: 1 });
    await open(page, `${base}/#/topics/orders/partitions`, 'orders', 'Delete');
    await alerted(page, 'not ready');
    await page.getByLabel('to confirm').fill('orders');
    assert(await button(page, 'Delete').isDisabled(), 'a topic can be deleted without a dry run');
    await button(page, 'Cancel').click();

    await open(page, `${base}/#/topics/orders/partitions`, 'orders', 'Delete');
    await expectLosses(page, ['topic orders would lose 10 records', `group ${GROUP} would miss 7 unread records of topic orders`]);
    await inspect(page, 'deletion of a topic');
    await commit(base, 'late', 'orders', 9);
    await accept(page, 'Delete', 'orders');
    await alerted(page, 'nothing was changed');
    await losses(page).getByText('group late would miss 1 unread record').waitFor();

    await api(`${topic}?accept_loss=true`, 'DELETE');
    await api(topic, 'PUT', { partitions: 1 });
    await append(base, 'orders', 2);
    await button(page, 'Delete').click();
    await alerted(page, 'recreated');
    await expectLosses(page, ['topic orders would lose 2 records']);
    await button(page, 'Delete').click();
    await page.getByRole('heading', { name: 'Topics' }).waitFor();
    await assert.rejects(api(topic), /404/);
}

/** @param {Page} page @param {string} base @param {Inspect} inspect */
async function groupChanges(page, base, inspect) {
    const group = `${base}/v1/groups/shipping`;
    const offset = async () => (await api(`${group}/offsets`)).offsets[0].offset;
    const previewed = (/** @type {number} */ from, /** @type {number} */ to) =>
        page.getByRole('dialog').getByRole('row', { name: `parcels/0 ${from} ${to}`, exact: true }).waitFor();
    const openReset = async (/** @type {string} */ kind) => {
        await open(page, `${base}/#/groups/shipping`, 'shipping', 'Reset …');
        await page.getByLabel('Reset to').selectOption(kind);
    };
    await seed(base, 'parcels');
    await commit(base, 'shipping', 'parcels', 4);

    await openReset('latest');
    await previewed(4, 10);
    await expectLosses(page, ['group shipping would miss 6 unread records of topic parcels']);
    await inspect(page, 'reset of a group');
    await append(base, 'parcels', 5);
    await accept(page, 'Reset', 'shipping');
    await closed(page);
    assert.equal(await offset(), 10, 'the reset skipped records that arrived after its preview');

    await openReset('shift');
    await page.getByRole('textbox', { name: 'Number' }).fill('-2');
    await previewed(10, 8);
    await commit(base, 'shipping', 'parcels', 12);
    await button(page, 'Reset').click();
    await previewed(12, 10);
    assert.equal(await offset(), 12, 'the reset replaced an offset that its preview did not show');
    await loseResponse(page, '/reset?confirm=');
    await button(page, 'Reset').click();
    await alerted(page, 'The change may or may not have been made.');
    assert.equal(await offset(), 10);
    await button(page, 'Reset').click();
    await closed(page);
    assert.equal(await offset(), 10, 'the shift was applied twice');

    await open(page, `${base}/#/groups/shipping`, 'shipping', 'Delete');
    await expectLosses(page, ['group shipping would miss 5 unread records of topic parcels']);
    await accept(page, 'Delete', 'shipping');
    await page.getByRole('heading', { name: 'Consumer groups' }).waitFor();
    await assert.rejects(api(group), /404/);
}

/** @param {{ open: () => Promise<Page>, errors: string[] }} browser @param {string} ottla @param {Inspect} inspect */
export async function guardedChanges(browser, ottla, inspect) {
    const { base, stop } = await startNode(ottla);
    const page = await browser.open();
    const errorsBefore = browser.errors.length;
    try {
        await settings(page, base, inspect);
        await topicDeletion(page, base, inspect);
        await groupChanges(page, base, inspect);
    } finally {
        await page.context().close();
        await stop();
    }
    // The browser logs each request that is refused or cut off.
    browser.errors.push(...browser.errors.splice(errorsBefore).filter((error) => !/status of (400|404|409|503)|ERR_FAILED/.test(error)));
    console.log('console: guard (losses are shown first, and only the preview is applied)');
}
