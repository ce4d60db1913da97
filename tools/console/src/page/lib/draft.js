// Protects what the user has typed but not saved. The page has one such draft at most.

/** @type {{form: HTMLElement, isChanged: () => boolean} | null} */
let draft = null;

/**
 * Protects a form for as long as it is on the page.
 * @param {HTMLElement} form
 * @param {() => boolean} isChanged
 */
export function protectDraft(form, isChanged) {
  draft = { form, isChanged };
}

/** Returns whether the form may be removed, after asking the user if that would lose anything. */
export function mayDiscardDraft() {
  return !hasDraft() || confirm("Discard your unsaved changes?");
}

function hasDraft() {
  return draft !== null && draft.form.isConnected && draft.isChanged();
}

addEventListener("beforeunload", (event) => {
  if (hasDraft()) event.preventDefault();
});
