// Choices that this browser remembers.
import { asset } from "../core/address.js";
import { theme } from "../core/frame.js";
import { Page, Section } from "../parts/basics.js";

const THEMES = [
  ["", "As the system"],
  ["light", "Light"],
  ["dark", "Dark"],
];

export default () => (
  <Page title="Settings" note="They are kept in this browser.">
    <Section title="Theme">
      <div class="stack card padded" role="radiogroup" aria-label="Theme">
        {THEMES.map(([value = "", name]) => (
          <label class="choice">
            <input type="radio" name="theme" checked={theme.value === value} onChange={() => (theme.value = value)} />
            {name}
          </label>
        ))}
      </div>
    </Section>
    <p>
      <a href={asset("licences.txt")}>Licences of the libraries in these pages</a>
    </p>
  </Page>
);
