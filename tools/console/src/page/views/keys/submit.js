// Sends the edits of one form, and finds out what became of those whose responses were lost.

import { Problem, get, post } from "../../lib/api.js";

/** @typedef {import("../../lib/api.js").U64} U64 */
/** @typedef {{key: string, seen?: U64, mod_revision: U64, change: unknown}} Edit A new key has not been seen yet. */
/** @typedef {{key: string, revision: U64}} Written */

export class Submitter {
  /** @type {Edit[]} The edits that may have been applied. */
  inDoubt = [];

  /**
   * Rejects with a {@link Problem} unless the edit was applied, by this attempt or an earlier one.
   * @param {Edit} edit
   * @returns {Promise<Written & {wasEarlier?: boolean}>}
   */
  async submit(edit) {
    try {
      return await this.send({ ...edit, seen: edit.seen ?? (await get("/keys/value", { key: edit.key })).revision });
    } catch (error) {
      const earlier = error instanceof Problem && error.status === 409 && (await this.findApplied(edit.key));
      if (!earlier) throw error;
      if (JSON.stringify(earlier.change) === JSON.stringify(edit.change)) return { ...earlier.written, wasEarlier: true };

      // The user has typed more since, and has only their own version in the way.
      const { revision } = earlier.written;
      return this.send({ ...edit, seen: revision, mod_revision: revision });
    }
  }

  /**
   * @param {Edit} edit
   * @returns {Promise<Written>}
   */
  async send(edit) {
    try {
      return await post("/keys/write", edit);
    } catch (error) {
      if (error instanceof Problem && error.maybeCommitted) this.inDoubt.unshift(edit);
      throw error;
    }
  }

  /**
   * Returns the newest edit of a key that was applied although its response was lost.
   * @param {string} key
   */
  async findApplied(key) {
    for (const edit of this.inDoubt.filter((edit) => edit.key === key)) {
      /** @type {Written | null} */
      const written = await post("/keys/outcome", edit);
      if (written) return { change: edit.change, written };
    }
    return null;
  }
}
