// Tests field columns, the matches of a search, and the consumers of a record. test.mjs runs them.

import assert from 'node:assert/strict';
import { api } from './browser.mjs';
import { startNode } from './node.mjs';

/** @typedef {import('playwright-core').Page} Page
 * @typedef {(page: Page, name: string) => Promise<void>} Inspect checks the page that is currently shown
 * @typedef {(page: Page, base: string, inspect: Inspect) => Promise<void>} Step */

const HOUR_MS = 3_600_000;
const NUMBERS = ['12345678901234567891', '0.10000000000000000001', '1.0', 'null'];
/** As JSON. The letters before the third match become longer when their case is folded. */
const CITIES = ['Zürich', 'Z\\u00dcRICH', 'ßß İ <b>zürich</b>', 'Straße ΟΔΟΣ'];

/** @param {Page} page @param {string} name */
const button = (page, name) => page.getByRole('button', { name, exact: true });

/** @type {Step} */
async function columns(page, base, inspect) {
    const envelope = `"specversion":"1.0","source":"${'/shop/checkout'.repeat(30)}"`;
    const event = (city, at) => ({ key: `Order-${at}`, value: `{${envelope},"data":{"id":${NUMBERS[at]},"city":"${city}"},"<b>a.b,%2C":[${at}]}` });
    await api(`${base}/v1/topics/events`, 'PUT', { partitions: 1 });
    await api(`${base}/subjects/order/versions`, 'POST', { schemaType: 'JSON', schema: '{}' });
    const framed = { value: btoa(`\0\0\0\0\x01{"data":{"id":${NUMBERS[1]}}}`), value_encoding: 'base64' };
    await api(`${base}/v1/topics/events/records`, 'POST', { records: [...CITIES.map(event), { value: 'text', headers: { via: 'Web' } }, framed] });
    await page.goto(`${base}/#/topics/events/records?from=earliest`);
    await button(page, 'Columns').click();
    await page.getByRole('group', { name: 'Suggested fields' }).getByRole('button').first().click();
    await button(page, '/<b>a.b,%2C/0').click();
    await inspect(page, 'columns');
    await page.getByLabel('JSON field').fill('constructor');
    await page.keyboard.press('Enter');
    await page.reload();
    await page.getByRole('columnheader', { name: 'constructor' }).waitFor();
    const cells = (path) => page.locator(`td[data-path="${path}"]`).allInnerTexts();
    assert.deepEqual(await cells('data.id'), [...NUMBERS, 'missing', NUMBERS[1]]);
    assert.deepEqual(await cells('/<b>a.b,%2C/0'), ['0', '1', '2', '3', 'missing', 'missing']);
    assert.deepEqual(await cells('constructor'), Array(6).fill('missing'));
    await button(page, 'Remove column constructor').click();
    assert.doesNotMatch(page.url(), /constructor/);
}

/** @type {Step} */
async function matches(page, base, inspect) {
    const marks = page.locator('mark');
    await page.getByRole('searchbox').fill('zürich');
    await page.keyboard.press('Enter');
    await page.getByText(/^1 found in 6 of 6/).waitFor();
    await inspect(page, 'matches');
    await page.getByLabel('Ignore case').check();
    await page.getByText(/^3 found in 6 of 6/).waitFor();
    assert.deepEqual(await marks.allInnerTexts(), ['Zürich', 'ZÜRICH', 'zürich']);
    assert.equal(await page.locator('main b').count(), 0, 'a record became markup');
    for (const width of [360, 1280]) {
        await page.setViewportSize({ width, height: 860 });
        const ends = await marks.evaluateAll((all) => all.map((it) => it.getBoundingClientRect().right));
        assert(Math.max(...ends) <= width, `at ${width} px, the matches end at ${ends}`);
    }
    for (const [condition, match] of [
        ['contains=STRASSE οδος', 'Straße ΟΔΟΣ'],
        ['key=ORDER-2', 'Order-2'],
        ['header=via=WEB', 'Web'],
        ['json=/data/city=zürich', 'ZÜRICH'],
    ]) {
        await page.goto(`${base}/#/topics/events/records?from=search&ignore_case=true&${condition}`);
        await marks.getByText(match, { exact: true }).waitFor();
    }
}

/** @type {Step} */
async function consumers(page, base, inspect) {
    const [topic, queue] = [`${base}/v1/topics/jobs`, `${base}/v1/queues/mailer`];
    const at = (offset, more = '') => api(`${topic}/partitions/0/consumers?offset=${offset}${more}`);
    const states = (...offsets) => Promise.all(offsets.map(async (offset) => (await at(offset)).queues[0].state));
    const { id } = await api(topic, 'PUT', { partitions: 1 });
    const commit = (groups, offset) => api(`${base}/v1/offsets`, 'PUT', { offsets: groups.map((group) => ({ group, topic_id: id, partition: 0, offset })) });
    await api(queue, 'PUT', { topics: ['jobs'], lock_ms: HOUR_MS });
    const jobs = ['kept', 'cancelled'].map((key) => ({ key, deliver_at: Date.now() + HOUR_MS }));
    await api(`${topic}/records`, 'POST', { records: [...Array(5).fill({ value: 'v' }), ...jobs] });
    const { records } = await api(`${queue}/receive`, 'POST', { max: 4, wait_ms: 30_000 });
    await api(`${queue}/ack`, 'POST', { receipts: [records[1].receipt] });
    await api(`${queue}/reject`, 'POST', { receipts: [records[2].receipt] });
    await api(`${queue}/release`, 'POST', { receipts: [records[3].receipt], delay_ms: HOUR_MS });
    await api(`${queue}/scheduled/cancel`, 'POST', { key: 'cancelled' });
    assert.deepEqual(await states(0, 1, 2, 3, 4, 5, 6, 7), ['in_flight', 'finished', 'dead', 'delayed', 'waiting', 'scheduled', 'cancelled', 'no_record']);
    await api(`${queue}/redrive`, 'POST', {});
    assert.deepEqual(await states(2), ['waiting']);

    await api(`${base}/v1/queues/newer`, 'PUT', { topics: ['jobs'] });
    await api(`${base}/v1/queues/newer/reset?accept_loss=true`, 'POST', { to: 'latest' });
    await commit(['billing'], 1);
    await commit(['shipping'], 0);
    await api(`${base}/v1/groups/fresh/members`, 'POST', { topics: ['jobs'], session_timeout_ms: 300_000 });
    await page.goto(`${base}/#/topics/jobs/records?from=0&partition=0&limit=1`);
    const row = (hasText) => page.getByRole('list', { name: 'Consumers of the record' }).getByRole('listitem').filter({ hasText });
    for (const text of [/mailer\s*in flight\s*delivered 1 time; locked until/, /newer\s*before its start/, /billing\s*passed/, /shipping\s*not passed/, /fresh\s*not passed/]) {
        await row(text).waitFor();
    }
    await inspect(page, 'consumers of a record');

    await commit(Array.from({ length: 200 }, (_, number) => `many-${number + 100}`), 7);
    await page.reload();
    await page.getByText('Not listed: 3 more groups.').waitFor();
    await row('shipping').waitFor();
    await page.getByLabel('Name contains').fill('299');
    await row('many-299').waitFor();
    await page.goto('about:blank');

    await api(`${topic}/partitions/0/trim?accept_loss=true`, 'POST', { offset: 5 });
    assert.deepEqual(await states(4), ['no_record'], 'an expired record is not finished');
    await api(`${topic}?accept_loss=true`, 'DELETE');
    await api(topic, 'PUT', { partitions: 1 });
    await assert.rejects(at(0, `&topic_id=${id}`), /404.*recreated/);
    const recreated = await at(0);
    assert.deepEqual([recreated.queues, recreated.groups.filter((it) => it.passed)], [[], []]);
}

/** @param {{ open: () => Promise<Page> }} browser @param {string} ottla @param {Inspect} inspect */
export async function recordList(browser, ottla, inspect) {
    const { base, stop } = await startNode(ottla);
    const page = await browser.open();
    try {
        for (const step of [columns, matches, consumers]) await step(page, base, inspect);
    } finally {
        await page.context().close();
        await stop();
    }
    console.log('console: record list (has columns, matches and consumers)');
}
