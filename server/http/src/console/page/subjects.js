// @ts-check
/** How the subjects of the schema registry relate to topics. */

import { get, path } from './api.js';
import { useLive } from './live.js';
import { usePermissions } from './permissions.js';

const REFRESH_MS = 30_000;

/** Returns the topic whose ACLs apply to a subject.
 * @param {string} subject @returns {string} */
export const topicOf = (subject) => subject.replace(/-(key|value)$/, '') || subject;

/** Loads the user's permissions on a subject, which are those of `topic` in the result.
 * @param {string} subject */
export const useSubjectPermissions = (subject) => usePermissions(subject === '' ? undefined : { topic: topicOf(subject) });

/** A subject sorts before all others that start with its name.
 * @param {string} subject @returns {string} */
const firstWithPrefix = (subject) => `subjects?subjectPrefix=${path(subject)}&limit=1`;

/** @param {string} subject @returns {Promise<boolean>} */
export const hasSubject = async (subject) => (await get(firstWithPrefix(subject)))[0] === subject;

/** Returns the number that a subject's next version gets. Soft-deleted versions keep theirs.
 * @param {string} subject @returns {Promise<number>} */
export async function nextVersion(subject) {
    if ((await get(`${firstWithPrefix(subject)}&deleted=true`))[0] !== subject) return 1;
    return Math.max(...(await get(`subjects/${path(subject)}/versions?deleted=true`))) + 1;
}

/** Returns whether a subject exists, or null until the registry has responded. A failure counts as a missing subject.
 * @param {string} subject @returns {boolean | null} */
export function useHasSubject(subject) {
    const { data, error } = useLive(firstWithPrefix(subject), REFRESH_MS);
    return data === null && error === null ? null : data?.[0] === subject;
}
