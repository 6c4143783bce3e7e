// Reads names and lifetime from a certificate, for display only: nothing is verified.

/** @typedef {{tag: number, body: Uint8Array}} Element */

const [VERSION, EXTENSIONS, DNS_NAME, UTC_TIME] = [0xa0, 0xa3, 0x82, 0x17];
const [COMMON_NAME, ALTERNATIVE_NAMES] = ["85,4,3", "85,29,17"];

/** @param {{body: Uint8Array}} parent The DER elements within it. */
function children({ body }) {
  /** @type {Element[]} */
  const found = [];
  for (let at = 0; at < body.length;) {
    const [tag, first] = [body[at++], body[at++]];
    const length =
      first < 0x80 ? first : body.subarray(at, (at += first - 0x80)).reduce((sum, byte) => sum * 256 + byte, 0);
    found.push({ tag, body: body.subarray(at, (at += length)) });
  }
  return found;
}

/** @param {Element} element */
const text = ({ body }) => new TextDecoder().decode(body);

/** @type {(entries: Element[], oid: string) => Element | undefined} */
const valueOf = (entries, oid) =>
  entries
    .map(children)
    .find(([id]) => id.body.join() === oid)
    ?.at(-1);

/** @param {Element} name */
function commonName(name) {
  const found = valueOf(children(name).flatMap(children), COMMON_NAME);
  return found ? text(found) : "";
}

/** @param {Element} time The result is in RFC 3339. */
function timeOf(time) {
  const century = time.tag !== UTC_TIME ? "" : text(time) < "50" ? "20" : "19";
  return (century + text(time)).replace(/^(\d{4})(\d\d)(\d\d)(\d\d)(\d\d)(\d\d)/, "$1-$2-$3T$4:$5:$6");
}

/**
 * The first certificate of a chain in PEM, or `null` if there is none.
 * @param {string} pem
 */
export function readCertificate(pem) {
  try {
    const base64 = /-----BEGIN CERTIFICATE-----([^-]+)/.exec(pem)?.[1] ?? "";
    const [signed] = children(children({ body: Uint8Array.from(atob(base64), (it) => it.charCodeAt(0)) })[0]);
    const [, , issuer, validity, subject, ...rest] = children(signed).filter((it) => it.tag !== VERSION);
    const extensions = rest
      .filter((it) => it.tag === EXTENSIONS)
      .flatMap(children)
      .flatMap(children);
    const alternatives = valueOf(extensions, ALTERNATIVE_NAMES);
    const names = alternatives
      ? children(children(alternatives)[0])
          .filter((it) => it.tag === DNS_NAME)
          .map(text)
      : [commonName(subject)];
    const [begins, ends] = children(validity).map(timeOf);
    return Date.parse(ends) ? { names, issuer: commonName(issuer), begins, ends } : null;
  } catch {
    return null;
  }
}
