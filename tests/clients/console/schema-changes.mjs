// Tests the dialogs that change the schema registry, and that produce JSON with a schema. test.mjs runs them.

import assert from 'node:assert/strict';
import { api } from './browser.mjs';
import { startNode } from './node.mjs';

/** @typedef {import('playwright-core').Page} Page
 * @typedef {(page: Page, name: string) => Promise<void>} Inspect checks the page that is currently shown */

/** The largest Avro `long`. A JavaScript number cannot hold it. */
const BIG = '9223372036854775807';
const FIELDS = [
    { name: 'id', type: 'long' },
    { name: 'amount', type: ['int', 'long'] },
];

const order = (...more) => JSON.stringify({ type: 'record', name: 'Order', fields: [...FIELDS, ...more] });
const button = (page, name) => page.getByRole('button', { name, exact: true });
const field = (page, name) => page.getByRole('textbox', { name, exact: true });

/** @param {Page} page @param {string} base @param {Inspect} inspect */
async function registering(page, base, inspect) {
    await api(`${base}/subjects/money/versions`, 'POST', { schema: '{"type":"fixed","name":"Money","size":1}' });
    await page.goto(`${base}/#/schemas`);
    await button(page, 'New subject').click();
    await field(page, 'Subject').fill('orders-value');
    await field(page, 'Schema').fill('{"type": "<b>"}');
    await button(page, 'Check compatibility').click();
    await page.getByRole('alert').filter({ hasText: '<b>' }).waitFor();
    await field(page, 'Schema').fill(order());
    await button(page, 'Register').click();
    await page.getByRole('heading', { name: 'Version 1' }).waitFor();

    await button(page, 'New version …').click();
    assert.equal(JSON.stringify(JSON.parse(await field(page, 'Schema').inputValue())), order());
    await field(page, 'Schema').fill(order({ name: 'city', type: 'string' }));
    await button(page, 'Check compatibility').click();
    await page.getByRole('list', { name: 'Reasons' }).getByText(/city/).waitFor();
    await inspect(page, 'incompatible schema');
    await button(page, 'Register').click();
    await page.locator('p[role=alert]', { hasText: 'city' }).waitFor();
    await field(page, 'Schema').fill(order({ name: 'price', type: ['null', 'Money'], default: null }));
    await page.getByLabel('References').fill('Money=money:1');
    await button(page, 'Check compatibility').click();
    await page.getByText('The schema is compatible.').waitFor();
    assert.equal(await page.getByRole('alert').count(), 0);
    assert.deepEqual(await api(`${base}/subjects/orders-value/versions`), [1]);
    await button(page, 'Register').click();
    await page.getByRole('heading', { name: 'Version 2' }).waitFor();
    await page.getByRole('link', { name: 'money' }).waitFor();
    await inspect(page, 'subject with actions');

    for (const [level, shown] of [
        ['FULL_TRANSITIVE', 'FULL_TRANSITIVE'],
        ['', 'BACKWARD'],
    ]) {
        await button(page, 'Compatibility …').click();
        await page.getByLabel('Level').selectOption(level);
        await button(page, 'Set').click();
        await page.getByText(`compatibility ${shown}`).waitFor();
    }
}

/** @param {Page} page @param {string} base @param {Inspect} inspect */
async function existingName(page, base, inspect) {
    const versions = `${base}/subjects/notes/versions`;
    await page.goto(`${base}/#/schemas`);
    await button(page, 'New subject').click();
    await field(page, 'Subject').fill('notes');
    await field(page, 'Schema').fill('"long"');
    // Another client creates the subject after the dialog's last lookup.
    const overtake = (route) => api(versions, 'POST', { schema: '"int"' }).then(() => route.continue());
    await page.route(versions, overtake, { times: 1 });
    await button(page, 'Register').click();
    await page.getByRole('alert').filter({ hasText: 'A subject with this name exists' }).waitFor();
    await inspect(page, 'existing subject');
    assert.deepEqual(await api(versions), [1]);
    await button(page, 'Add a version to it instead').click();
    await page.getByRole('dialog', { name: 'New version' }).getByRole('button', { name: 'Register' }).click();
    await page.getByRole('heading', { name: 'Version 2' }).waitFor();

    // The name of a soft-deleted subject is free.
    await api(`${base}/subjects/notes`, 'DELETE');
    await page.goto(`${base}/#/schemas`);
    await button(page, 'New subject').click();
    await field(page, 'Subject').fill('notes');
    await field(page, 'Schema').fill('"int"');
    await button(page, 'Register').click();
    await page.getByRole('heading', { name: 'Version 3' }).waitFor();
}

/** @param {Page} page @param {string} base @param {Inspect} inspect */
async function producing(page, base, inspect) {
    const stored = async (offset) => (await api(`${base}/v1/topics/orders/records`)).records[offset];
    const produce = () => page.getByRole('dialog').getByRole('button', { name: 'Produce' }).click();
    await api(`${base}/v1/topics/orders`, 'PUT', { partitions: 1, config: { 'confluent.value.schema.validation': 'true' } });
    await page.goto(`${base}/#/topics/orders`);
    await button(page, 'Produce').click();
    for (const [text, result] of [
        ['{"id": 1', 'The value is not JSON'],
        ['{"id": 1, "amount": 1, "colour": 1}', /record 0.*colour/],
        [`{"id": ${BIG}, "amount": {"long": 1}}`, 'at offset 0.'],
    ]) {
        await field(page, 'Value').fill(text);
        await produce();
        await page.getByText(result).waitFor();
    }
    await inspect(page, 'produce with a schema');
    await button(page, 'Close').click();
    assert.equal((await stored(0)).key, null);

    await page.getByRole('cell', { name: `Avro {"id":${BIG},"amount":1,"price":null}` }).click();
    await button(page, 'Produce it again …').click();
    assert.equal(await field(page, 'Value').inputValue(), `{\n  "id": ${BIG},\n  "amount": 1,\n  "price": null\n}`);
    await produce();
    await page.getByText('at offset 1.').waitFor();
    // Encoding the JSON again would choose the other branch of the union.
    assert.equal((await stored(1)).value, (await stored(0)).value);
    await page.getByLabel('Value format').selectOption('base64');
    assert.equal(await field(page, 'Value').inputValue(), (await stored(0)).value);
    await page.getByLabel('Value format').selectOption({ label: 'JSON with the record’s schema' });
    await field(page, 'Value').fill('{"id": 2, "amount": 3}');
    await produce();
    await page.getByText('at offset 2.').waitFor();
    const { records } = await api(`${base}/v1/topics/orders/records?decode=schema`);
    assert.deepEqual(records[2].value_schema, { ...records[0].value_schema, decoded: { id: 2, amount: 3, price: null } });
    await button(page, 'Close').click();
}

/** @param {Page} page @param {string} base @param {Inspect} inspect */
async function deleting(page, base, inspect) {
    const versions = (query = '') => api(`${base}/subjects/orders-value/versions${query}`);
    await page.goto(`${base}/#/schemas/money`);
    await button(page, 'Delete subject …').click();
    await button(page, 'Delete').click();
    await page.getByRole('alert').filter({ hasText: /reference/ }).waitFor();
    await button(page, 'Cancel').click();

    await page.goto(`${base}/#/schemas/orders-value`);
    await button(page, 'Delete version 2 …').click();
    assert.deepEqual(await versions(), [1, 2]);
    await button(page, 'Delete').click();
    await button(page, 'Delete version 2 permanently …').click();
    assert.deepEqual(await versions(), [1]);
    assert(await button(page, 'Delete').isDisabled());
    await page.getByLabel('to confirm').fill('orders-value');
    await inspect(page, 'permanent deletion');
    await button(page, 'Delete').click();
    await page.getByRole('heading', { name: 'Version 1' }).waitFor();
    assert.deepEqual(await versions('?deleted=true'), [1]);

    await button(page, 'Delete subject …').click();
    await button(page, 'Delete').click();
    await page.getByLabel('Only deleted').check();
    await page.getByRole('link', { name: 'orders-value' }).click();
    await button(page, 'Delete subject permanently …').click();
    await page.getByLabel('to confirm').fill('orders-value');
    await button(page, 'Delete').click();
    await page.getByRole('link', { name: 'money' }).waitFor();
    assert.deepEqual(await api(`${base}/subjects?deleted=true`), ['money']);
}

/** @param {{ open: () => Promise<Page>, errors: string[] }} browser @param {string} ottla @param {Inspect} inspect */
export async function schemaChanges(browser, ottla, inspect) {
    const { base, stop } = await startNode(ottla);
    const page = await browser.open();
    const errorsBefore = browser.errors.length;
    try {
        await registering(page, base, inspect);
        await producing(page, base, inspect);
        await deleting(page, base, inspect);
        await existingName(page, base, inspect);
    } finally {
        await page.context().close();
        await stop();
    }
    // The browser logs each refusal, and a page may refresh between a deletion and its response.
    browser.errors.push(...browser.errors.splice(errorsBefore).filter((error) => !/status of (404|409|422)/.test(error)));
    console.log('console: schema changes (checked, registered, produced with, and deleted)');
}
