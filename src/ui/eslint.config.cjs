// There is no node_modules here, so the recommended rules come from the running ESLint itself.
const { builtinRules } = require.main.require("eslint/use-at-your-own-risk");

const recommended = [...builtinRules].filter(([, rule]) => rule.meta.docs.recommended);

module.exports = [
  { ignores: ["assets/vendor"] },
  {
    rules: {
      ...Object.fromEntries(recommended.map(([name]) => [name, "error"])),
      // tsc checks this, and knows the browser's globals.
      "no-undef": "off",
      eqeqeq: "error",
      "no-eval": "error",
      "no-var": "error",
      "prefer-const": "error",
      "no-restricted-properties": [
        "error",
        ...["innerHTML", "outerHTML", "insertAdjacentHTML"].map((property) => ({ property })),
      ],
    },
  },
];
