// Tests the pages of the built-in schema registry. test.mjs runs them.

import assert from 'node:assert/strict';
import { api } from './browser.mjs';
import { startNode } from './node.mjs';

const STRANGE = 'shop/<b>money</b>?%#';
const record = (name, ...fields) => JSON.stringify({ type: 'record', name, doc: '<b>text</b>', fields });

async function seed(base) {
    const register = (subject, schema, references) => api(`${base}/subjects/${encodeURIComponent(subject)}/versions`, 'POST', { schema, references });
    await register(STRANGE, record('Money', { name: 'cents', type: 'long' }));
    await register('orders-value', record('Order', { name: 'id', type: 'int' }));
    await register('orders-value', record('Order', { name: 'id', type: 'long' }));
    const priced = record('Order', { name: 'id', type: 'long' }, { name: 'price', type: ['null', 'Money'], default: null });
    await register('orders-value', priced, [{ name: 'Money', subject: STRANGE, version: 1 }]);
    await api(`${base}/subjects/orders-value/versions/1`, 'DELETE');
    await register('orders-keyboards', '"string"');
    await register('retired', '"string"');
    await api(`${base}/subjects/retired`, 'DELETE');
    await api(`${base}/v1/topics/orders`, 'PUT', {});
    await api(`${base}/v1/topics/orders/records`, 'POST', { records: [{ value_schema: { version: 2, decoded: { id: 7 } } }] });
}

async function versions(page, base, inspect) {
    await page.goto(`${base}/#/topics/orders`);
    await page.getByRole('cell', { name: 'Avro {"id":7}' }).click();
    await page.getByRole('link', { name: 'Value schema' }).waitFor();
    await inspect(page, 'topic with a schema');
    assert.equal(await page.getByRole('link', { name: 'Key schema' }).count(), 0);
    await page.getByRole('link', { name: 'Avro, schema 3' }).click();
    await page.getByRole('link', { name: 'orders-value' }).click();
    await page.getByRole('heading', { name: 'Version 2' }).waitFor();
    await page.getByText('compatibility BACKWARD').waitFor();
    await page.getByText('mode READWRITE').waitFor();

    await page.getByLabel('Compare with').selectOption({ label: '1 (deleted)' });
    await page.getByText('1 line added, 1 removed').waitFor();
    assert.match(await page.locator('del').innerText(), /"int"/);
    assert.match(await page.locator('ins').innerText(), /"long"/);
    await page.getByLabel('Version').selectOption({ label: '3 (latest)' });
    await page.locator('ins', { hasText: `Reference: Money = ${STRANGE}` }).waitFor();
    await inspect(page, 'schema difference');

    await page.getByLabel('Compare with').selectOption('');
    await page.getByRole('region', { name: 'References' }).waitFor();
    await inspect(page, 'subject');
    await page.getByRole('link', { name: STRANGE }).click();
    await page.getByText('"cents"').waitFor();
    assert.equal(await page.locator('main b').count(), 0, 'a subject or a schema became markup');
}

async function list(page, base, inspect) {
    await page.goto(`${base}/#/schemas`);
    await page.getByRole('row', { name: 'orders-value Avro 3 4' }).waitFor();
    await page.getByLabel('Only deleted').check();
    await page.getByRole('row', { name: 'retired Avro 1 5' }).waitFor();

    // Registering this many subjects would take minutes.
    const names = Array.from({ length: 50_000 }, (_, index) => `topic-${index}-value`);
    await page.route(/\/subjects\?/, (route) => route.fulfill({ json: names }));
    await page.route(/\/subjects\/topic-/, (route) => route.fulfill({ json: { version: 1, id: 1 } }));
    await page.getByLabel('Only deleted').uncheck();
    await page.getByRole('button', { name: 'Next' }).click();
    await page.getByRole('row', { name: 'topic-15-value Avro' }).waitFor();
    await inspect(page, 'subjects');
    await page.getByLabel('Filter subjects').fill('49999-V');
    await page.getByRole('link', { name: 'topic-49999-value' }).waitFor();
}

/** Checks that a difference holds exactly its two inputs, for all short inputs and for one beyond the limit of edits. */
async function differences(page) {
    const wrong = await page.evaluate(async () => {
        const { diffLines } = await import('/console/diff.js');
        const short = Array.from({ length: 63 }, (_, index) => [...(index + 1).toString(2).slice(1)]);
        const pairs = [...short.flatMap((before) => short.map((after) => [before, after])), [Array(3000).fill('0'), ['1']]];
        return pairs.find(([before, after]) => {
            const without = (kind) => diffLines(before, after).filter((it) => it.kind !== kind).map((it) => it.text);
            return JSON.stringify([without('added'), without('removed')]) !== JSON.stringify([before, after]);
        });
    });
    assert.equal(wrong, undefined);
}

/** `inspect` checks the page that is currently shown. */
export async function subjects(browser, ottla, inspect) {
    const { base, stop } = await startNode(ottla);
    const page = await browser.open();
    try {
        await seed(base);
        await versions(page, base, inspect);
        await list(page, base, inspect);
        await differences(page);
    } finally {
        await page.context().close();
        await stop();
    }
    console.log('console: subjects (versions, differences, and links from topics and records)');
}
