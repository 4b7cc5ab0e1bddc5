// Tests of the record browser: its controls, copying and downloading, and its layout. test.mjs runs them.

import assert from 'node:assert/strict';
import { readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { api, DOWNLOADS, isFirefox, PATIENCE, until } from './browser.mjs';
import { HOSTILE } from './seed.mjs';

const button = (page, name) => page.getByRole('button', { name, exact: true });
const rows = (page) => page.getByRole('button', { name: /^Record/ });

/** Takes the file out of Firefox's folder, because Playwright does not report its download of a blob. */
async function takeDownload() {
    // Firefox reserves the name with an empty file, and renames a `.part` file to it.
    const complete = () => readdirSync(DOWNLOADS).find((name) => !name.endsWith('.part') && statSync(join(DOWNLOADS, name), { throwIfNoEntry: false })?.size > 0);
    await until(complete);
    const name = complete();
    const bytes = readFileSync(join(DOWNLOADS, name));
    rmSync(join(DOWNLOADS, name));
    return { name, bytes };
}

/** Clicks a button and returns the name and the bytes of the file that it downloads. */
export async function download(page, name) {
    if (isFirefox) return button(page, name).click().then(takeDownload);
    const [file] = await Promise.all([page.waitForEvent('download'), button(page, name).click()]);
    return { name: file.suggestedFilename(), bytes: readFileSync(await file.path()) };
}

/** Clicks a button and returns the text that it copies. */
export async function copied(page, name) {
    await page.evaluate(() => navigator.clipboard.writeText(''));
    await button(page, name).click();
    for (const deadline = Date.now() + PATIENCE; Date.now() < deadline; ) {
        const text = await page.evaluate(() => navigator.clipboard.readText());
        if (text !== '') return text;
    }
    throw new Error(`${name} copied nothing`);
}

async function isInViewport(page, locator) {
    const [box, { width, height }] = [await locator.boundingBox(), page.viewportSize()];
    return box.x >= 0 && box.x + box.width <= width && box.y + box.height <= height;
}

export async function recordTools(browser, base) {
    const page = await browser.open({ viewport: { width: 1440, height: 900 }, permissions: ['clipboard-read', 'clipboard-write'] });
    await page.goto(`${base}/#/topics/orders`);
    await rows(page).first().waitFor();
    for (const name of ['Search', 'Live tail', 'Earlier', 'Later', 'Download listed records']) {
        assert(await isInViewport(page, button(page, name)), `${name} is out of sight at 1440 × 900`);
    }
    await page.keyboard.press('/');
    await page.keyboard.type('"order":1999,');
    await page.keyboard.press('Enter');
    await page.getByText(/^1 found in 2,000 of 2,000 records/).waitFor();
    assert.equal(JSON.parse(JSON.parse(await copied(page, 'Copy listed records')).value).order, 1999);
    await button(page, 'Live tail').click();
    await page.getByText('Waiting for records').waitFor();
    assert.equal(await page.getByRole('searchbox').inputValue(), '', 'the live tail appears to be filtered');

    await page.goto(`${base}/#/topics/strange/records?from=earliest`);
    const listed = await download(page, 'Download listed records');
    const lines = listed.bytes.toString().trimEnd().split('\n');
    const { records } = await api(`${base}/v1/topics/strange/records?max_bytes=10000000`);
    assert.deepEqual([listed.name, lines.map((line) => JSON.parse(line))], ['strange.ndjson', records]);
    const open = async (key) => {
        const offset = HOSTILE.findIndex((record) => record.key === key);
        await button(page, `Record ${offset} of partition 0`).click();
        return HOSTILE[offset].value;
    };
    const binary = await open('binary');
    await page.getByText('ff 00 01 02 03 fe').waitFor();
    assert.deepEqual((await download(page, 'Download value')).bytes, Buffer.from(binary, 'base64'));
    assert.equal(await copied(page, 'Copy value as Base64'), binary);
    const big = await open('big');
    assert.equal(JSON.parse((await download(page, 'Download record')).bytes).value, big);
    // A page that is served over plain HTTP from another host has no Clipboard API.
    await page.evaluate(() => {
        globalThis.clipboard = navigator.clipboard;
        Object.defineProperty(navigator, 'clipboard', { value: undefined });
    });
    await button(page, 'Copy value').click();
    assert.equal(await page.evaluate(() => globalThis.clipboard.readText()), big);

    await page.setViewportSize({ width: 390, height: 844 });
    await page.goto(`${base}/#/topics/orders`);
    const value = page.locator('td.value', { hasText: 'order' }).first();
    assert(await isInViewport(page, value), 'the first value is out of sight at 390 pixels');
    await page.context().close();
    console.log('console: records (searched, copied and downloaded exactly)');
}
