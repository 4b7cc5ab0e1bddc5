// Steps that the tests of several pages share.

import { api } from './browser.mjs';

/** @typedef {import('playwright-core').Page} Page
 * @typedef {import('playwright-core').Locator} Locator */

/** @param {Page | Locator} place @param {string} name */
export const button = (place, name) => place.getByRole('button', { name, exact: true });

/** @param {Page} page @param {string} name */
export const field = (page, name) => page.getByRole('textbox', { name, exact: true });

/** Returns the offsets in the list of records.
 * @param {Page} page */
export const listedOffsets = async (page) => (await page.getByRole('button', { name: /^Record \d/ }).allInnerTexts()).map(Number);

/** Creates a topic with one partition, and returns functions that append to it and read it.
 * @param {string} base @param {string} name @param {{ [setting: string]: string }} [config] */
export async function createTopic(base, name, config) {
    const url = `${base}/v1/topics/${name}`;
    await api(url, 'PUT', { partitions: 1, config });
    return {
        url,
        append: (/** @type {object[]} */ ...records) => api(`${url}/records`, 'POST', { records }),
        read: async () => (await api(`${url}/records`)).records,
        trim: (/** @type {number} */ offset) => api(`${url}/partitions/0/trim?accept_loss=true`, 'POST', { offset }),
    };
}

/** Lets the node serve the page's next change whose URL contains `part`, and gives the page `alter` of the response instead.
 * This wraps `fetch`, because Playwright cannot forward the body of a request from Firefox.
 * @param {Page} page @param {string} part @param {(response: Response) => Promise<Response>} alter runs in the page */
export const alterResponse = (page, part, alter) =>
    page.evaluate(`{
        const original = fetch;
        globalThis.fetch = (url, request) => {
            if (request.method === 'GET' || !url.includes(${JSON.stringify(part)})) return original(url, request);
            globalThis.fetch = original;
            return original(url, request).then(${alter});
        };
        null;
    }`);

/** Fails that change as a lost connection does, after the node has made it.
 * @param {Page} page @param {string} part */
export const loseResponse = (page, part) => alterResponse(page, part, () => Promise.reject(new TypeError('the connection was lost')));
