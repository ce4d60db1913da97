// The part of a form that shows the lease on which a value is saved.

import { el, fill } from "../../lib/dom.js";

/** @typedef {import("../../lib/api.js").U64} U64 */

export class Lifetime {
  element = el("div", { class: "lifetime" });

  /** @param {U64} own The lease that the key had when the form was opened, or 0. */
  constructor(own) {
    this.own = own;
    /** The lease that the form shows. */
    this.lease = own;
    this.reset();
  }

  reset() {
    this.lease = this.own;
    this.show([this.own]);
  }

  /**
   * Offers a choice if another client has changed the key's lease. Only the user can choose that client's lease.
   * @param {import("./detail.js").Version | null} rival
   */
  contest(rival) {
    // A leased key is usually gone because its lease has ended.
    if (rival === null) this.lease = 0;

    const theirs = rival?.lease ?? 0;
    const isAgreed = theirs === this.own && theirs === this.lease;
    this.show(isAgreed ? [theirs] : [...new Set([0, this.own, this.lease, theirs])]);
  }

  /** @param {U64[]} leases */
  show(leases) {
    if (leases.length === 1) return void fill(this.element, el("p", {}, lifetimeOf(this.lease)));

    const options = leases.map((lease) => {
      const radio = el("input", { type: "radio", name: "lease", checked: lease === this.lease, onchange: () => (this.lease = lease) });
      const whose = lease === this.own ? "" : " This lease is the other client's.";
      return el("label", { class: "option" }, radio, lifetimeOf(lease), lease !== 0 && whose);
    });
    fill(this.element, el("div", { role: "radiogroup", "aria-label": "Lifetime" }, options));
  }
}

/** @param {U64} lease */
export function lifetimeOf(lease) {
  return lease === 0 ? "Without a lease: the key does not expire." : `On lease ${lease}: the key expires when that lease ends.`;
}
