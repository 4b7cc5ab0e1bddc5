// Tests that what is copied, exported or produced again keeps its bytes. test.mjs runs them.

import assert from 'node:assert/strict';
import { onOneNode } from './node.mjs';
import { copied, download } from './records.mjs';
import { button, createTopic, field } from './steps.mjs';

/** @typedef {import('playwright-core').Page} Page */

const HEADERS = [
    { name: 'binary', value: '/wAB', encoding: 'base64' },
    { name: 'null', value: null },
    { name: 'empty', value: '' },
    { name: 'a:b', value: 'c: d' },
    { name: 'twice', value: '1' },
    { name: 'twice', value: '2' },
    { name: ' padded', value: 'padded ' },
    { name: '{brace', value: 'two\r\nlines' },
    { name: '', value: 'no name' },
];
const NUMBERS = '{"total":12.50, "id":12345678901234567890,"zero":-0,"huge":1e999}';
const RECORDS = [
    { key: '/v8A', key_encoding: 'base64', value: NUMBERS, headers: HEADERS },
    { key: 'tombstone', value: null },
    { key: '', value: '' },
    { key: null, value: '/wABAgP+', value_encoding: 'base64' },
    { key: 'two\nlines', value: '\ufeffone\r\ntwo\0' },
];

/** @param {any} record */
const contentOf = (record) => Object.fromEntries(Object.entries(record).filter(([name]) => /^(key|value|headers)/.test(name)));

/** Produces a listed record again after `edit`, and returns the content of the copy. The list must then show the copy.
 * @param {Page} page @param {any} topic @param {number} offset @param {() => Promise<unknown>} [edit] */
async function produceAgain(page, topic, offset, edit) {
    const row = button(page, `Record ${offset} of partition 0`);
    await row.click();
    await button(page, 'Produce it again …').click();
    await edit?.();
    await button(page.getByRole('dialog'), 'Produce').click();
    await page.getByText('Appended to').waitFor();
    await button(page, 'Close').click();
    const copy = (await topic.read()).at(-1);
    await button(page, `Record ${copy.offset} of partition 0`).waitFor();
    await row.click();
    return contentOf(copy);
}

/** @param {Page} page @param {string} base */
async function aCopyDiffersOnlyInWhatWasEdited(page, base) {
    const topic = await createTopic(base, 'copies');
    await topic.append(...RECORDS);
    await page.goto(`${base}/#/topics/copies`);
    for (const [offset, record] of RECORDS.entries()) assert.deepEqual(await produceAgain(page, topic, offset), record);

    const edit = async (/** @type {import('playwright-core').Locator} */ box, /** @type {(text: string) => string} */ change) =>
        box.fill(change(await box.inputValue()));
    const addHeader = () => edit(page.getByLabel('Headers'), (text) => `${text}\nadded: yes`);
    assert.deepEqual(await produceAgain(page, topic, 0, addHeader), { ...RECORDS[0], headers: [...HEADERS, { name: 'added', value: 'yes' }] });
    const replaceWords = async () => {
        for (const name of ['Key', 'Value']) await edit(field(page, name), (text) => text.replace('two', '2'));
    };
    assert.deepEqual(await produceAgain(page, topic, 4, replaceWords), { key: '2\nlines', value: '\ufeffone\r\n2\0' });
    assert.deepEqual(await produceAgain(page, topic, 0, () => page.getByLabel('Value format').selectOption('base64')), RECORDS[0]);
}

/** @param {Page} page @param {string} base */
async function exportsAreExact(page, base) {
    const topic = await createTopic(base, 'exports');
    await topic.append(...RECORDS);
    await page.goto(`${base}/#/topics/exports/records?from=earliest`);
    const lines = (await download(page, 'Download listed records')).bytes.toString().trimEnd().split('\n');
    assert.deepEqual(lines.map((line) => contentOf(JSON.parse(line))), RECORDS);
    await button(page, 'Record 0 of partition 0').click();
    assert.equal(await copied(page, 'Copy value'), NUMBERS);
    for (const shown of ['total: 12.50', 'id: 12345678901234567890', 'zero: -0', 'huge: 1e999']) await page.getByText(shown).waitFor();
    await button(page, 'Record 4 of partition 0').click();
    assert.deepEqual(Buffer.from(await copied(page, 'Copy value as Base64'), 'base64'), Buffer.from(RECORDS[4].value));
    assert.deepEqual((await download(page, 'Download value')).bytes, Buffer.from(RECORDS[4].value));
}

/** @param {any} browser @param {string} ottla */
export async function exactBytes(browser, ottla) {
    await onOneNode(browser, ottla, [aCopyDiffersOnlyInWhatWasEdited, exportsAreExact], { permissions: ['clipboard-read', 'clipboard-write'] });
    console.log('console: bytes (are kept in copies and exports)');
}
