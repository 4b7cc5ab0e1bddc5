// @ts-check
/** The operations that the user may perform. They only decide what the pages offer: the server authorizes each request. */

import { html } from './html.js';
import { useLive } from './live.js';

const REFRESH_MS = 15_000;

/** @typedef {(operation: string) => boolean} Check
 * @typedef {{ isLoaded: boolean, user: string | null, cluster: Check, anyTopic: Check, topic: Check, group: Check,
 *     anyTransactionalId: Check, transactionalId: Check }} Permissions */

/** Loads the user's permissions on the cluster and, if given, on one topic, group or transactional id.
 * @param {{ topic: string } | { group: string } | { transactional_id: string }} [resource] @returns {Permissions} */
export function usePermissions(resource) {
    const { data, error } = useLive(`v1/permissions${resource ? `?${new URLSearchParams(resource)}` : ''}`, REFRESH_MS);
    // If the permissions cannot be loaded, everything is offered, and the broker decides.
    const isUnavailable = data === null && error !== null && /** @type {{ status?: number }} */ (error).status !== 401;
    const check = (/** @type {string} */ field) => (/** @type {string} */ operation) =>
        isUnavailable || data?.[field]?.includes(operation) === true;
    return {
        isLoaded: data !== null || isUnavailable,
        user: data?.user ?? null,
        cluster: check('cluster'),
        anyTopic: check('any_topic'),
        topic: check('topic'),
        group: check('group'),
        anyTransactionalId: check('any_transactional_id'),
        transactionalId: check('transactional_id'),
    };
}

/** Explains which permission a page requires.
 * @param {{ needs: string }} props */
export const Denied = ({ needs }) =>
    html`<p class="empty">This page requires the permission ${needs}. An administrator can grant it with an ACL.</p>`;
