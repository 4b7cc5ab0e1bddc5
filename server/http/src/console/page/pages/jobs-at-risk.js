// @ts-check
/** The scheduled jobs that a change of a topic's settings would remove before their time. */

import { call, path } from '../api.js';
import { plural } from '../format.js';
import { html } from '../html.js';

/** @typedef {{ jobs: number, is_complete: boolean, reason?: string }} Risk `reason` says why nothing was counted. */

/** Returns null if the change is safe. Throws if the settings are invalid.
 * @param {string} topic @param {Record<string, string | null>} config @returns {Promise<Risk | null>} */
export async function jobsAtRisk(topic, config) {
    try {
        /** @type {Risk} */
        const risk = await call('POST', `v1/topics/${path(topic)}/scheduled/at-risk`, { body: { config } });
        return risk.jobs === 0 && risk.is_complete ? null : risk;
    } catch (error) {
        const { status, message } = /** @type {{ status?: number, message: string }} */ (error);
        if (status === 400 || status === 422) throw error;
        // Settings must stay changeable during a failure, such as a full disk.
        return { jobs: 0, is_complete: false, reason: message };
    }
}

/** @param {{ risk: Risk }} props */
export function RiskWarning({ risk: { jobs, is_complete: isComplete, reason } }) {
    const text =
        jobs === 0
            ? `This change may remove scheduled jobs before their delivery time. They could not be counted${reason ? `: ${reason}` : '.'}`
            : `This change would remove ${isComplete ? '' : 'at least '}${plural(jobs, 'scheduled job')} before ${jobs === 1 ? 'its' : 'their'} delivery time.`;
    return html`<p class="notice bad" role="alert">${text}</p>`;
}
