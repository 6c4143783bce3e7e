/** @type {import("prettier").Config} */
export default {
  printWidth: 120,
  // Prettier breaks HTML at spaces, but `htm` drops whitespace that contains a line break: words would run together.
  embeddedLanguageFormatting: "off",
};
