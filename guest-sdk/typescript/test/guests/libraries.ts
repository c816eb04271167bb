// Grains that use packages from npm.

import { GrainError, grain, read, serializable } from 'granary-sdk';
import * as Y from 'yjs';
import { z } from 'zod';

const Contact = z.object({ email: z.email(), age: z.number().int().min(18).optional() });

@grain
export class AddressBook {
  private contacts: z.infer<typeof Contact>[] = [];

  add(contact: z.infer<typeof Contact>): number {
    const { data, error } = Contact.safeParse(contact);
    if (error) throw new GrainError(z.prettifyError(error));
    return this.contacts.push(data);
  }
}

serializable(Y.Doc, 'Y.Doc', {
  save: (doc) => Y.encodeStateAsUpdate(doc),
  load(update) {
    const doc = new Y.Doc();
    Y.applyUpdate(doc, update);
    return doc;
  },
});

@grain
export class SharedText {
  private doc = new Y.Doc();

  apply(update: Uint8Array): void {
    Y.applyUpdate(this.doc, update);
  }

  append(text: string): void {
    const shared = this.doc.getText();
    shared.insert(shared.length, text);
  }

  @read
  update(): Uint8Array {
    return Y.encodeStateAsUpdate(this.doc);
  }

  @read
  text(): string {
    return this.doc.getText().toString();
  }
}
