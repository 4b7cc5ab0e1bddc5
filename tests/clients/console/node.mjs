// A single node with its own flags. Unlike `ottla demo`, it does not have to become healthy.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { api, PATIENCE } from './browser.mjs';

/** Runs tests one after the other, each with its own page, against one node. Requests may be refused or cut off in them.
 * @param {any} browser @param {string} ottla @param {((page: import('playwright-core').Page, base: string) => Promise<void>)[]} tests
 * @param {object} [options] those of the browser's context */
export async function onOneNode(browser, ottla, tests, options) {
    const { base, stop } = await startNode(ottla);
    const known = browser.errors.length;
    try {
        for (const test of tests) {
            const page = await browser.open(options);
            await test(page, base).finally(() => page.context().close());
        }
    } finally {
        await stop();
    }
    browser.errors.push(...browser.errors.splice(known).filter((error) => !error.includes('Failed to load resource')));
}

/** Starts `ottla server`, and returns its URL once it has registered as a broker. */
export async function startNode(ottla, ...flags) {
    const data = mkdtempSync(join(tmpdir(), 'ottla-console-'));
    const addresses = join(data, 'addresses.json');
    const listeners = ['--http', '--peer', '--kafka'].flatMap((flag) => [flag, '127.0.0.1:0']);
    const args = ['server', '--exit-with-parent', '--data', join(data, 'node'), '--addresses-file', addresses];
    const child = spawn(ottla, [...args, ...listeners, ...flags], { stdio: ['pipe', 'ignore', 'ignore'] });
    const exited = once(child, 'exit');
    const stop = async () => {
        child.kill('SIGTERM');
        await exited;
        rmSync(data, { recursive: true, force: true });
    };
    const deadline = Date.now() + PATIENCE;
    for (;;) {
        try {
            const base = `http://${JSON.parse(readFileSync(addresses, 'utf8')).http}`;
            assert.equal((await api(`${base}/v1/cluster`)).brokers.length, 1);
            await api(`${base}/v1/topics`);
            return { base, stop };
        } catch (cause) {
            if (child.exitCode === null && Date.now() < deadline) {
                await pause(50);
                continue;
            }
            await stop();
            throw new Error(`ottla server ${flags.join(' ')} did not start`, { cause });
        }
    }
}
