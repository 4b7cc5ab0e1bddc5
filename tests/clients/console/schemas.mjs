// Tests how the console shows records in the wire format of a schema registry. test.mjs runs them.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { api } from './browser.mjs';
import { startNode } from './node.mjs';
import { copied, download } from './records.mjs';

const ORDER = {
    type: 'record',
    name: 'Order',
    fields: [
        { name: 'id', type: 'long' },
        { name: 'city', type: 'string' },
    ],
};
/** The largest Avro `long`, and its encoding. A JavaScript number cannot hold it. */
const [ID, ENCODED_ID] = ['9223372036854775807', 'feffffffffffffffff01'];

/** Encodes an order after the header of the wire format: a zero byte and the schema id. */
const order = (schemaId, city) =>
    Buffer.concat([Buffer.of(0, 0, 0, 0, schemaId), Buffer.from(ENCODED_ID, 'hex'), Buffer.of(2 * city.length), Buffer.from(city)]);

/** Serves `ORDER` as schema 7 on a loopback address. */
async function startRegistry() {
    const server = createServer((request, response) => {
        const isKnown = request.url.split('?')[0] === '/schemas/ids/7';
        response.writeHead(isKnown ? 200 : 404, { 'content-type': 'application/vnd.schemaregistry.v1+json' });
        response.end(JSON.stringify(isKnown ? { schema: JSON.stringify(ORDER) } : { error_code: 40403, message: 'Schema not found' }));
    });
    await once(server.listen(0, '127.0.0.1').unref(), 'listening');
    return server;
}

export async function decodedRecords(browser, ottla) {
    const registry = await startRegistry();
    const { base, stop } = await startNode(ottla, '--schema-registry', `http://127.0.0.1:${registry.address().port}`);
    const page = await browser.open({ permissions: ['clipboard-read', 'clipboard-write'] });
    try {
        const produce = (...values) =>
            api(`${base}/v1/topics/orders/records`, 'POST', {
                records: values.map((bytes) => ({ value: bytes.toString('base64'), value_encoding: 'base64' })),
            });
        await api(`${base}/v1/topics/orders`, 'PUT', {});
        await produce(order(7, 'Ghent'), order(8, 'Porto'), order(7, '<b>Cork</b>'));
        await page.goto(`${base}/#/topics/orders`);
        await page.getByRole('cell', { name: `Avro {"id":${ID},"city":"Ghent"}` }).click();
        await page.getByText('Avro, schema 7').waitFor();
        assert.equal(await copied(page, 'Copy value'), `{\n  "id": ${ID},\n  "city": "Ghent"\n}`);
        assert.deepEqual((await download(page, 'Download value')).bytes, order(7, 'Ghent'));
        assert.match((await download(page, 'Download record')).bytes.toString(), new RegExp(`"decoded":\\{"id":${ID},`));
        assert.equal(await page.locator('main b').count(), 0, 'a decoded record became markup');

        await page.getByRole('cell', { name: 'not decoded' }).click();
        await page.getByText(/^Not decoded with schema 8: ./).waitFor();
        await page.getByText('00 00 00 00 08 fe').waitFor();

        await page.goto(`${base}/#/topics/orders/records?from=search&json=/city=Ghent&columns=id`);
        await page.getByRole('cell', { name: ID, exact: true }).waitFor();
        await page.getByText(/^1 found in 3 of 3 records/).waitFor();
        await page.getByText('1 not decoded, searched as bytes').waitFor();
        await page.getByRole('cell', { name: `"id":${ID},"city":"Ghent"` }).waitFor();

        await page.getByRole('button', { name: 'Live tail' }).click();
        // Records that are produced before the stream has started are not shown.
        while ((await page.getByRole('cell', { name: `"id":${ID},"city":"Brno"` }).count()) === 0) await produce(order(7, 'Brno'));
    } finally {
        await page.context().close();
        await stop();
        registry.close();
    }
    console.log('console: schemas (decoded in pages, searches and the live tail)');
}
