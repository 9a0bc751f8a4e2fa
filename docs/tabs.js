// Turns each <div class="tabs"> into tabs. A paragraph that has only bold text starts a tab, and is its label.
// The reader's language applies to every page. Without this script, as on GitHub, the examples follow one another.
(() => {
  const KEY = 'vtq-language';

  function labelOf(element) {
    const bold = element.tagName === 'P' && element.childNodes.length === 1 && element.firstChild.nodeName === 'STRONG';
    return bold ? element.textContent : undefined;
  }

  function build(group, groupNumber) {
    const list = document.createElement('div');
    list.role = 'tablist';
    list.ariaLabel = 'Language';
    const tabs = [];
    for (const element of [...group.children]) {
      const label = labelOf(element);
      if (label === undefined) {
        tabs.at(-1).panel.append(element);
        continue;
      }
      const id = `tab-${groupNumber}-${tabs.length}`;
      const button = Object.assign(document.createElement('button'), { id, role: 'tab', textContent: label });
      const panel = Object.assign(document.createElement('div'), { id: `${id}-panel`, role: 'tabpanel' });
      button.setAttribute('aria-controls', panel.id);
      panel.setAttribute('aria-labelledby', id);
      list.append(button);
      element.replaceWith(panel);
      tabs.push({ label, button, panel });
    }
    group.prepend(list);
    return tabs;
  }

  // The choices are kept in order, so a look at a SQL tab does not lose the reader's language where there is no such tab.
  let choices = [];
  try {
    choices = localStorage.getItem(KEY)?.split(',') ?? [];
  } catch {
    // The browser blocks storage, so a choice applies only to this page.
  }
  const groups = [...document.querySelectorAll('.tabs')].map(build);

  function show() {
    for (const tabs of groups) {
      const selected = choices.map((label) => tabs.find((tab) => tab.label === label)).find(Boolean) ?? tabs[0];
      for (const tab of tabs) {
        tab.panel.hidden = tab !== selected;
        tab.button.ariaSelected = String(tab === selected);
        tab.button.tabIndex = tab === selected ? 0 : -1;
      }
    }
  }

  function choose({ label, button }) {
    choices = [label, ...choices.filter((other) => other !== label)];
    // Examples above this one change their height, which would move it.
    const { top } = button.getBoundingClientRect();
    show();
    window.scrollBy(0, button.getBoundingClientRect().top - top);
    button.focus();
    try {
      localStorage.setItem(KEY, choices.join());
    } catch {
      // See above.
    }
  }

  for (const tabs of groups) {
    tabs.forEach((tab, index) => {
      tab.button.addEventListener('click', () => choose(tab));
      tab.button.addEventListener('keydown', (event) => {
        const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
        if (step === undefined) return;
        // mdBook would turn the page.
        event.stopPropagation();
        choose(tabs.at((index + step) % tabs.length));
      });
    });
  }
  show();
})();
