// Edits that are not stored yet. The browser keeps them for each token, also after the tab is closed.

import { ROOT } from "./api.js";
import { caller } from "./caller.js";

/// The drafts that the browser had no room for, by their place in its storage.
const unsaved = new Map();

const home = () => `concord-draft ${JSON.stringify([ROOT, caller.token?.name ?? caller.token?.id ?? ""])} `;

/// A draft is named by its key. The draft of a new key has the empty name.
export const drafts = {
  get: (key) => unsaved.get(home() + key) ?? JSON.parse(localStorage.getItem(home() + key)),

  /// Returns whether the draft outlasts this tab.
  set(key, draft) {
    try {
      localStorage.setItem(home() + key, JSON.stringify(draft));
      unsaved.delete(home() + key);
      return true;
    } catch {
      unsaved.set(home() + key, draft);
      return false;
    }
  },

  remove(key) {
    localStorage.removeItem(home() + key);
    unsaved.delete(home() + key);
  },

  keys() {
    const places = [...new Set([...Object.keys(localStorage), ...unsaved.keys()])];
    return places.filter((place) => place.startsWith(home())).map((place) => place.slice(home().length));
  },
};

addEventListener("beforeunload", (event) => unsaved.size > 0 && event.preventDefault());
