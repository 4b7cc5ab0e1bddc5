// A cluster of its own and a browser for it. What a page writes to the browser's console as an error, or what its security
// policy refuses, fails the program.

import { spawn, execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { chromium } from 'playwright-core';

/** A slow machine needs its time; a page that is right does not wait for it. */
export const PATIENCE = 120_000;
const TYPES = { js: 'text/javascript', css: 'text/css', svg: 'image/svg+xml' };

/** The browser under test: `chromium` or `firefox`. */
const BROWSER = process.env.CONSOLE_BROWSER ?? 'chromium';
export const isFirefox = BROWSER === 'firefox';

/** Where Firefox saves downloads. */
export const DOWNLOADS = join(tmpdir(), `ottla-console-downloads-${process.pid}`);

const FIREFOX_PREFERENCES = {
    // These services would connect to other hosts. Playwright turns off the others.
    'browser.region.network.url': '',
    'dom.push.connection.enabled': false,
    'extensions.systemAddon.update.enabled': false,
    'network.captive-portal-service.enabled': false,
    'network.trr.mode': 5,
    'services.settings.server': 'data:,#remote-settings-dummy/v1',
    // Playwright would keep a tab in the background visible.
    'layout.testing.top-level-always-active': false,
    // Firefox has no clipboard permissions to grant.
    'dom.events.testing.asyncClipboard': true,
};

/** Returns the path in an environment variable, or else that of the first program that is installed.
 * @param {string} variable @param {string[]} names */
function browserPath(variable, names) {
    if (process.env[variable]) return process.env[variable];
    for (const name of names) {
        try {
            return execFileSync('sh', ['-c', `command -v ${name}`], { encoding: 'utf8' }).trim();
        } catch {
            // The next one.
        }
    }
    throw new Error(`no ${names.join(', ')} on the PATH; ${variable} names another one`);
}

async function launch() {
    if (isFirefox) {
        // Later versions of Playwright need `emulation.setMediaFeaturesOverride` of WebDriver BiDi, which Firefox ESR 153 lacks.
        const { firefox } = await import('playwright-for-firefox');
        process.once('exit', () => rmSync(DOWNLOADS, { recursive: true, force: true }));
        return firefox.launch({
            downloadsPath: DOWNLOADS,
            channel: 'moz-firefox',
            executablePath: browserPath('FIREFOX', ['firefox-esr', 'firefox']),
            firefoxUserPrefs: FIREFOX_PREFERENCES,
            // A release build ignores `services.settings.server` without this variable.
            env: { ...process.env, MOZ_REMOTE_SETTINGS_DEVTOOLS: '1' },
        });
    }
    if (BROWSER !== 'chromium') throw new Error(`CONSOLE_BROWSER is ${BROWSER}, but must be chromium or firefox`);
    const args = ['--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking'];
    return chromium.launch({
        executablePath: browserPath('CHROMIUM', ['chromium', 'chromium-browser', 'google-chrome', 'chrome']),
        args: [...args, '--disable-component-update', '--disable-sync'],
    });
}

/** Starts three nodes; `nodes` has their addresses and processes.
 * @param {string} ottla the binary @param {...string} flags further ones of `ottla demo` */
export async function cluster(ottla, ...flags) {
    const data = mkdtempSync(join(tmpdir(), 'ottla-console-'));
    const child = spawn(ottla, ['demo', '--any-port', '--data', join(data, 'nodes'), '--format', 'json', ...flags], {
        stdio: ['ignore', 'pipe', 'inherit'],
    });
    const ended = new Promise((resolve) => child.on('exit', resolve));
    const stop = async () => {
        child.kill('SIGTERM');
        await ended;
        rmSync(data, { recursive: true, force: true });
    };
    let text = '';
    for await (const piece of child.stdout) {
        text += piece;
        try {
            return { ...JSON.parse(text), stop };
        } catch {
            // There is more of it.
        }
    }
    throw new Error(`ottla demo ended: ${text}`);
}

/** A request to a node, past the browser.
 * @param {string} url @param {string} [method] @param {unknown} [body] */
export async function api(url, method = 'GET', body) {
    const headers = { 'content-type': 'application/json' };
    const response = await fetch(url, { method, headers, body: body === undefined ? undefined : JSON.stringify(body) });
    const text = await response.text();
    if (!response.ok) throw new Error(`${method} ${url}: ${response.status} ${text}`);
    return text === '' ? null : JSON.parse(text);
}

/** Waits until a condition holds.
 * @param {() => unknown} condition */
export async function until(condition) {
    const deadline = Date.now() + PATIENCE;
    while (!(await condition())) {
        if (Date.now() > deadline) throw new Error(`timed out: ${condition}`);
        await pause(100);
    }
}

/** Runs `action` while the page's tab is hidden. In Firefox, another tab covers it. Playwright keeps every tab of Chromium visible,
 * so there the page is only told that it is hidden.
 * @param {import('playwright-core').Page} page @param {() => Promise<unknown>} action */
export async function whileHidden(page, action) {
    const isHidden = () => page.evaluate('document.hidden');
    const tell = (/** @type {boolean} */ value) =>
        page.evaluate(`Object.defineProperty(document, 'hidden', { value: ${value}, configurable: true });
            document.dispatchEvent(new Event('visibilitychange'))`);
    const [cover] = await (isFirefox ? Promise.all([page.context().waitForEvent('page'), page.evaluate('void open()')]) : tell(true).then(() => []));
    await until(isHidden);
    await action();
    await (isFirefox ? cover.close().then(() => page.bringToFront()) : tell(false));
    await until(async () => !(await isHidden()));
}

/** Opens a browser. `errors` collects what must not happen; `expected` are parts of messages that may.
 * @param {string | undefined} sources a folder whose files stand in for those of the binary, while one works on them */
export async function browse(sources) {
    const browser = await launch();
    const errors = [];
    const open = async (options = {}) => {
        const context = await browser.newContext({ viewport: { width: 1280, height: 860 }, ...options, ...(isFirefox && { permissions: [] }) });
        // Firefox cannot emulate a colour scheme, so the console's own setting selects it.
        if (isFirefox && options.colorScheme) {
            await context.addInitScript(`if (location.host) localStorage.setItem('ottla-theme', '${options.colorScheme}')`);
        }
        const page = await context.newPage();
        page.setDefaultTimeout(PATIENCE);
        page.on('pageerror', (error) => errors.push(`${page.url()}: ${error.stack}`));
        page.on('console', (message) => {
            if (message.type() === 'error' || /Content Security Policy/.test(message.text()))
                errors.push(`${page.url()}: ${message.text()}`);
        });
        if (sources) {
            await page.route(/\/console\/.*\.(js|css|svg)$/, (route) => {
                const name = new URL(route.request().url()).pathname.replace('/console/', '');
                const contentType = TYPES[name.split('.').pop()];
                return route.fulfill({ contentType, body: readFileSync(join(sources, name)) });
            });
            await page.route(
                (url) => url.pathname === '/',
                (route) => {
                    const html = readFileSync(join(sources, 'index.html'), 'utf8');
                    const body = html
                        .replace('{{access}}', 'on')
                        .replace('{{colour}}', 'teal')
                        .replace('{{preloads}}', '')
                        .replace('{{name}}', 'Ottla');
                    const policy =
                        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; base-uri 'none'";
                    return route.fulfill({ contentType: 'text/html', body, headers: { 'content-security-policy': policy } });
                },
            );
        }
        return page;
    };
    return { open, errors, close: () => browser.close() };
}
