// Numbers, sizes and times as text.

/** @typedef {import("../lib/api.js").U64} U64 */

/** @param {U64} value */
export function number(value) {
  return BigInt(value).toLocaleString("en");
}

/**
 * @param {U64} value
 * @param {string} noun In the singular.
 */
export function count(value, noun) {
  return `${number(value)} ${noun}${value === 1 ? "" : "s"}`;
}

/** @param {U64} bytes */
export function size(bytes) {
  const units = ["KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Number(bytes)) / 10), units.length);
  return power < 1 ? count(bytes, "byte") : `${(Number(bytes) / 1024 ** power).toFixed(1)} ${units[power - 1]}`;
}

/**
 * Shows the two largest units of a duration.
 * @param {U64} ms
 */
export function duration(ms) {
  const seconds = Number(ms) / 1000;
  if (seconds < 60) return `${seconds.toFixed(seconds < 10 ? 1 : 0)} s`;
  const whole = Math.floor(seconds);
  const [days, hours, minutes] = [whole / 86_400, (whole / 3600) % 24, (whole / 60) % 60].map(Math.floor);
  const parts = [`${number(days)} d`, `${hours} h`, `${minutes} min`, `${whole % 60} s`];
  const isPresent = (/** @type {string} */ part) => !part.startsWith("0");
  return parts.slice(parts.findIndex(isPresent)).slice(0, 2).filter(isPresent).join(" ");
}

/**
 * Turns a message of the API into a sentence.
 * @param {string} message
 */
export function sentence(message) {
  return message.replace(/^./, (first) => first.toUpperCase()).replace(/\.?$/, ".");
}
