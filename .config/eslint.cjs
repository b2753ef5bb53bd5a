// ESLint's recommended rules. conda-forge's package lacks @eslint/js, which lists them.
const { builtinRules } = require("eslint/use-at-your-own-risk");
const recommended = [...builtinRules].filter(([, rule]) => rule.meta.docs.recommended);

module.exports = [
  { rules: Object.fromEntries(recommended.map(([name]) => [name, "error"])) },
  // The console's files are concatenated and share their top-level names.
  {
    files: ["crates/server/src/console/*.js"],
    languageOptions: { sourceType: "script" },
    rules: { "no-undef": "off", "no-unused-vars": ["error", { vars: "local" }] },
  },
];
