// Checks the declarations of `@onMessage` and `@onClose`. src/runtime/description.ts checks their other decorators.

import { isDecorator } from 'typescript/ast';
import { SymbolFlags, type Symbol as TsSymbol, type Type, TypeFlags } from 'typescript/sync';
import { declarationOf, partsOf } from './schemas.ts';
import { modifiersOf, type Origins } from './sources.ts';

export type HookName = 'onMessage' | 'onClose';

const PARAMETERS = {
  onMessage: '(socket: Socket, data: string | Uint8Array)',
  onClose: '(socket: Socket, code: number, reason: string)',
};
const UNTYPED = TypeFlags.Any | TypeFlags.Unknown;

/** The decorators of these two that a member has. */
export function hooksOf(origins: Origins, member: TsSymbol): HookName[] {
  const decorators = modifiersOf(declarationOf(member)).filter(isDecorator);
  const names = decorators.map((decorator) => origins.sdkFunction(decorator));
  return names.filter((name) => name === 'onMessage' || name === 'onClose');
}

/** Each `State` of a hook's `Socket<State>`, unless that is `unknown`. A hook without types may get any state. */
export function statesOfHook({ checker }: Origins, hook: TsSymbol): Type[] {
  const [signature] = checker.getTypeOfSymbol(hook).getNonNullableType().getCallSignatures();
  const sockets = (signature?.getParameters() ?? []).slice(0, 1).flatMap((it) => partsOf(checker.getTypeOfSymbol(it)));
  return sockets
    .flatMap((type) => {
      if (type.flags & TypeFlags.Any) return [type];
      return type.isTypeReference() && type.getSymbol()?.name === 'Socket'
        ? checker.getTypeArguments(type).slice(0, 1)
        : [];
    })
    .filter((state) => !(state.flags & TypeFlags.Unknown));
}

/** What is wrong with a hook's signature, if anything. */
export function flawOfHook(
  origins: Origins,
  hook: HookName,
  params: readonly TsSymbol[],
  result: Type | undefined,
): string | undefined {
  const { checker } = origins;
  const isSocket = (type: Type) => type.getSymbol()?.name === 'Socket' && origins.of(type.getSymbol()) === 'sdk';
  const takesString = (type: Type) => checker.isTypeAssignableTo(checker.getStringType(), type);
  const takesNumber = (type: Type) => checker.isTypeAssignableTo(checker.getNumberType(), type);
  const takesBytes = (type: Type) => {
    const bytes = checker.resolveName('Uint8Array', SymbolFlags.Type);
    // The declared type is generic, so it does not fit `Uint8Array<ArrayBuffer>`.
    const isNamed = partsOf(type).some((part) => part.getSymbol()?.name === 'Uint8Array');
    return isNamed || !bytes || checker.isTypeAssignableTo(checker.getDeclaredTypeOfSymbol(bytes), type);
  };
  // A client chooses the kind of each message, so a hook cannot take only one.
  const rest = hook === 'onClose' ? [takesNumber, takesString] : [(it: Type) => takesString(it) && takesBytes(it)];
  const checks = [(type: Type) => type.flags & UNTYPED || partsOf(type).some(isSocket), ...rest];
  if (!params.every((param, index) => checks[index]?.(checker.getTypeOfSymbol(param)))) {
    return `an \`@${hook}\` method takes \`${PARAMETERS[hook]}\`, or the first of those`;
  }
  const isNothing = !result || result.flags & (UNTYPED | TypeFlags.Void | TypeFlags.Undefined | TypeFlags.Never);
  return isNothing ? undefined : `an \`@${hook}\` method returns nothing: use \`socket.send\` to reply`;
}
